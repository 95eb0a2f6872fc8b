//! `check` passes nothing that it did not read, and keeps several clusters apart.

use ichor_test_inputs::damage::damaged;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::{FILES, Repository, assert_prints, patch};

fn with_kustomization() -> Repository {
    let repository = Repository::new();
    repository.write("kustomization.yaml", format!("resources: {FILES:?}\n"));
    repository.commit();
    repository
}

#[test]
fn invalid_yaml_fails_with_its_line_even_beside_an_anchor_sign() {
    let repository = with_kustomization();
    for (damage, cause) in [
        (" kind: x", "invalid YAML at line"),
        ("kind: x", "a key is repeated"),
    ] {
        let text = repository.read("cluster.yaml");
        repository.write("cluster.yaml", format!("# a && b *\n{text}{damage}\n"));
        assert_prints(&repository.merge(), 1, &["demo/cluster.yaml", cause]);
    }
}

#[test]
fn a_number_in_another_spelling_hides_no_object() {
    let repository = Repository::new();
    for priority in ["010", "3.0"] {
        let manifest = patch("p", "role: worker", "machine: {bogus: 1}");
        repository.write("p.yaml", format!("{manifest}  priority: {priority}\n"));
        assert_prints(&repository.merge(), 4, &["bogus"]);
    }
}

#[test]
fn two_clusters_with_the_same_machine_names_are_checked_separately() {
    let repository = Repository::new();
    for file in FILES {
        let text = repository.read(file);
        for cluster in ["home", "work"] {
            let renamed = text.replace("name: demo", &format!("name: {cluster}"));
            repository.write(&format!("{cluster}/{file}"), renamed);
        }
        std::fs::remove_file(repository.path(file)).unwrap();
    }
    repository.commit();
    let together = repository.check("--from HEAD");
    assert_prints(&together, 4, &["defined twice"]);
    assert!(!together.out.contains("immutable"), "{together:?}");
    let [home, work] = ["home", "work"].map(|name| repository.path(name).display().to_string());
    let ran = super::run(&format!("{home} {work} --from HEAD"), None);
    assert_prints(&ran, 0, &["changes none"]);
    for cluster in ["home", "work"] {
        repository.write(
            &format!("{cluster}/kustomization.yaml"),
            format!("resources: {FILES:?}\n"),
        );
    }
    repository.commit();
    assert_prints(&repository.merge(), 0, &["changes none"]);
    for cluster in ["home", "work"] {
        repository.edit(
            &format!("{cluster}/cluster.yaml"),
            "version: v1.14.1",
            "version: v1.14.2",
        );
        repository.edit(&format!("{cluster}/kustomization.yaml"), "]\n", "]\n---\n");
    }
    assert_prints(
        &repository.merge(),
        0,
        &[
            "reboots 10 machines",
            "work/kustomization.yaml: TalosCluster work",
        ],
    );
}

#[test]
fn a_patch_that_the_agent_would_withhold_is_called_so() {
    let repository = Repository::new();
    let link = "{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{address: 192.0.2.99/24}]}";
    repository.write("p.yaml", patch("p", "role: worker", link));
    assert_prints(
        &repository.merge(),
        0,
        &[
            "would also have the address",
            "the agent withholds these settings",
        ],
    );
}

#[test]
fn the_headline_gives_a_lower_bound_if_git_lacks_some_machines() {
    let repository = Repository::new();
    let machines = repository.read("machines.yaml");
    let first = machines
        .split("---\n")
        .find(|machine| machine.contains("name: cp-1"));
    repository.write("machines.yaml", first.unwrap());
    repository.commit();
    repository.edit("cluster.yaml", "version: v1.14.1", "version: v1.14.2");
    assert_prints(
        &repository.merge(),
        0,
        &["reboots at least 1 machine", "lacks some control planes"],
    );
}

#[test]
fn an_unlisted_file_and_an_unknown_machine_are_named() {
    let repository = with_kustomization();
    repository.write(
        "patches/new.yaml",
        patch("p", "role: worker", "machine: {}"),
    );
    let installers = "\nspec:\n  upgrades: {installers: [{target: {machines: [cp-9]}, repository: example.com/installer}]}\n";
    repository.edit("cluster.yaml", "\nspec:\n", installers);
    let ran = repository.merge();
    assert_prints(
        &ran,
        0,
        &["patches/new.yaml", "not in resources", "names cp-9"],
    );
    assert!(!ran.out.contains("spec.upgrades.backup"), "{ran:?}");
}

/// The shard `check` has more cases, and also compares them with an API server.
#[test]
fn a_damaged_file_that_kustomize_refuses_never_passes() {
    let repository = with_kustomization();
    let seeds = 25;
    let mut refused = 0;
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let file = *[FILES[0], FILES[1], FILES[2], "kustomization.yaml"]
            .choose(&mut random)
            .unwrap();
        let original = repository.read(file);
        let text = damaged(&original, &mut random);
        repository.write(file, &text);
        let mut kustomize =
            std::process::Command::new(format!("{}/kubectl", ichor_git_hosts::kubectl()));
        let built = kustomize
            .arg("kustomize")
            .arg(repository.path(""))
            .output()
            .unwrap();
        if !built.status.success() {
            refused += 1;
            let ran = repository.check("");
            assert_ne!(ran.code, 0, "seed {seed}: {}\n{text}", ran.out);
        }
        repository.write(file, original);
    }
    assert!(refused > seeds / 5);
}
