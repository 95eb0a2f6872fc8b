//! The wording of refusals and warnings, and the escaping of text from objects.

use std::fmt::Write as _;

use ichor_fake_kubernetes::resources::LEASE;
use ichor_text::is_unprintable;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::support::*;

/// The lines that kubectl prints.
fn printed(response: &Value) -> Vec<&str> {
    let warnings = response["warnings"].as_array().into_iter().flatten();
    warnings
        .chain([&response["status"]["message"]])
        .filter_map(Value::as_str)
        .collect()
}

fn create(resource: &str, user: &str, new: &Value) -> Value {
    review("CREATE", resource, user, None, Some(new))
}

fn delete(resource: &str, user: &str, old: &Value) -> Value {
    review("DELETE", resource, user, Some(old), None)
}

fn patch_with(spec: &Value) -> Value {
    create(
        "talosconfigpatches",
        EVE,
        &patched(config_patch("p1"), json!({"spec": spec})),
    )
}

fn reset(machine: &str) -> Value {
    let node = json!({"node": {"machineRef": {"name": machine}, "action": "Reset"}});
    create("talosoperations", EVE, &operation("o1", node))
}

#[tokio::test(start_paused = true)]
async fn refusals_and_warnings() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    api.application(
        "infra",
        &json!({"syncPolicy": {"automated": {"selfHeal": true}}}),
    );
    api.change_cluster(|c| c["spec"]["controlPlane"]["count"] = json!(1));
    api.remove_machine("cp-2");
    api.remove_machine("cp-3");
    let managed = tracked_by_argocd(worker("m1", 31), "infra");
    api.put(managed.clone());
    api.put(patched(
        worker("stray", 41),
        json!({"spec": {"clusterRef": {"name": "other"}}}),
    ));
    api.fail("kustomizations/fleet", Fault::Status(500));
    let unknown = tracked_by_flux(worker("m2", 32), "fleet");
    let relabeled = labelled(managed.clone(), &[("a", "b")]);
    let wiping = patched(
        cluster("demo"),
        json!({"spec": {"deletionPolicy": "Reset"}}),
    );
    let namespace =
        json!({"metadata": {"name": "default", "labels": {"ichor.maesh.dev/guard": "true"}}});
    let mut text = String::new();
    for request in [
        review(
            "UPDATE",
            "talosmachines",
            EVE,
            Some(&managed),
            Some(&relabeled),
        ),
        delete("talosmachines", EVE, &managed),
        delete("talosmachines", OTTO, &managed),
        create("talosmachines", EVE, &managed),
        create("talosmachines", "system:serviceaccount:ci:deploy", &managed),
        delete("talosmachines", EVE, &unknown),
        delete("talosmachines", OTTO, &unknown),
        create("talosmachines", EVE, &control_plane("cp-2", 2)),
        delete("talosclusters", EVE, &cluster("demo")),
        delete("talosclusters", OTTO, &wiping),
        delete("namespaces", EVE, &namespace),
        patch_with(&json!({"patch": "machine: {}\n---\nnonsense\n"})),
        patch_with(&json!({"target": {"role": null}})),
        patch_with(&json!({"target": {"role": null, "machines": ["stray"]}})),
        patch_with(&json!({"target": {"role": null, "machines": ["later"]}})),
        reset("m1"),
        reset("stray"),
    ] {
        let response = api.ask(&request).await;
        let field = |pointer| {
            request["request"]
                .pointer(pointer)
                .unwrap()
                .as_str()
                .unwrap()
        };
        let heading = [
            "/userInfo/username",
            "/operation",
            "/resource/resource",
            "/name",
        ]
        .map(field);
        writeln!(
            text,
            "# {}\n{}\n",
            heading.join(" "),
            printed(&response).join("\n")
        )
        .unwrap();
    }
    insta::assert_snapshot!(text);
}

#[tokio::test(start_paused = true)]
async fn text_from_objects_neither_controls_the_terminal_nor_adds_a_line() {
    const PIECES: [&str; 12] = [
        "\x1b[2J",
        "\x1b]0;title\x07",
        "\n",
        "\r",
        "\t",
        "\x08",
        "\x7f",
        "\u{9b}",
        "\u{202e}",
        "\u{2028}",
        "é",
        "a",
    ];
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed);
    for _ in 0..200 {
        let length = rng.random_range(1..6);
        let middle: String = (0..length)
            .map(|_| *PIECES.choose(&mut rng).unwrap())
            .collect();
        let text = format!("begin{middle}end");
        // YAML accepts control characters only as escapes.
        let key = text.chars().fold(String::new(), |key, c| {
            format!("{key}\\u{:04x}", u32::from(c))
        });
        let api = FakeApi::demo();
        let held = json!({"spec": {"holderIdentity": text}});
        api.put(object(LEASE, "ichor-demo", held));
        api.put(patched(
            worker("stray", 41),
            json!({"spec": {"clusterRef": {"name": text}}}),
        ));
        let managed = tracked_by_argocd(config_patch("p1"), "infra");
        for request in [
            patch_with(&json!({"patch": format!("machine:\n  \"{key}\": 1\n")})),
            patch_with(&json!({"target": {"role": null, "machines": [text]}})),
            patch_with(&json!({"target": {"role": text}})),
            reset("stray"),
            delete("talosmachines", EVE, &worker("worker-1", 21)),
            delete("talosconfigpatches", &text, &managed),
        ] {
            let response = api.ask(&request).await;
            let is_safe = |line: &str| line.contains("begin") && !line.contains(is_unprintable);
            assert!(
                matches!(printed(&response)[..], [line] if is_safe(line)),
                "seed {seed}: {response}"
            );
        }

        api.grant(&text, "talosconfigpatches", "p1");
        let judge = api.judge();
        ask(&judge, &delete("talosconfigpatches", &text, &managed)).await;
        judge.settled().await;
        let note = &api.events()[0]["note"];
        assert!(
            !note.as_str().unwrap().contains(is_unprintable),
            "seed {seed}: {note}"
        );
    }
}
