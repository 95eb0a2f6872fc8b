//! Tests that pull requests contain no active text from objects and no connection details.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;

use super::setup::{APPLICATION, PATCHES, PATCHES_FILE, Setup};
use crate::support::server::identity;
use crate::support::status;

/// The title, the body and the commit message of the only pull request.
fn published(setup: &Setup) -> String {
    setup.git.repository(|r| {
        let [pull] = &r.pulls[..] else {
            panic!("{:?}", r.pulls)
        };
        format!("{}\n{}\n{}", pull.title, pull.body, r.message(&pull.branch))
    })
}

#[test]
fn random_connection_flags_never_reach_git() {
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let setup = Setup::new().declares();
        let setup = if seed % 2 == 0 {
            setup.argocd()
        } else {
            setup.flux()
        };
        let home = setup.folder.path().display().to_string();
        let user = format!("user{}", random.random::<u32>());
        let optional = [
            format!("--kubeconfig {home}/config"),
            format!("--server {}", setup.listener.url),
            "--context one".to_owned(),
            "--cluster c-one".to_owned(),
            "--user u-one".to_owned(),
            format!("--as-group {user}-group"),
            format!("--as-uid {user}-uid"),
        ];
        let mut flags = vec![format!("--as {user}")];
        flags.extend(optional.into_iter().filter(|_| random.random_bool(0.7)));

        // API errors name the user and the server too.
        let denied = status(
            403,
            "Forbidden",
            &format!("{user} at {}", setup.listener.url),
        );
        setup.always("/selfsubjectreviews", identity(&user));
        if seed >= 4 {
            setup.always(APPLICATION, denied);
        }
        let command = ["approve m1", "config delete-patch p1"]
            .choose(&mut random)
            .unwrap();
        let ran = setup.ichor(&format!("{command} --override {}", flags.join(" ")));
        assert_eq!(ran.code, 0, "seed {seed}: {ran:?}");

        let text = published(&setup);
        for flag in &flags {
            assert!(ran.err.contains(flag), "seed {seed}: {flag}: {ran:?}");
            let (name, _) = flag.split_once(' ').unwrap();
            assert!(!text.contains(name), "seed {seed}: {name}: {text}");
        }
        for value in [home.as_str(), &user, &setup.listener.url, "c-one", "u-one"] {
            assert!(!text.contains(value), "seed {seed}: {value}: {text}");
        }
    }
}

#[test]
fn random_markup_from_objects_and_paths_is_inert() {
    for seed in 0..4 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut markup = || {
            let pieces = ["@MARK", "[a](MARK)b", "**MARK**", "<MARK>", "!MARK"];
            let chosen = [(); 3].map(|()| *pieces.choose(&mut random).unwrap());
            format!("a {}", chosen.join(" "))
        };
        let setup = Setup::new().declares().argocd();
        // The body names a file that is outside the source's directory.
        let file = format!("base/{}.yaml", markup());
        setup
            .git
            .repository(|r| r.write("main", PATCHES_FILE, None));
        setup.commit(&file, PATCHES);
        let resources = json!({"resources": [format!("../../{file}")]});
        setup.commit("clusters/demo/kustomization.yaml", &resources.to_string());
        let target =
            json!({"role": null, "machines": [markup(), format!("a\n/MARK {}", markup())]});
        let spec = json!({"target": target, "patch": "machine: {env: {A: hunter2}}"});
        setup.patch_spec("tcp/p1", spec);
        let ignored = json!({"group": "*", "kind": "*", "jqPathExpressions": [markup()]});
        setup.patch_spec(APPLICATION, json!({"ignoreDifferences": [ignored]}));
        setup.always("/selfsubjectreviews", identity(&markup()));
        let content = setup.folder.path().join("content");
        std::fs::write(
            &content,
            format!("machine: {{sysctls: {{a.b: \"1\"}}}} # ` {}", markup()),
        )
        .unwrap();
        let ran = setup.ichor(&format!(
            "config update-patch p1 --override -f {}",
            content.display()
        ));
        assert_eq!((ran.code, setup.requests()), (0, 1), "seed {seed}: {ran:?}");

        let text = published(&setup);
        for outside_code in text.lines().flat_map(|line| line.split('`').step_by(2)) {
            assert!(!outside_code.contains("MARK"), "seed {seed}: {text}");
        }
        // The path, both targets, the expression and the user are still displayed.
        assert!(text.matches("MARK").count() >= 16, "seed {seed}: {text}");
        assert!(!text.contains("hunter2"), "seed {seed}: {text}");
    }
}
