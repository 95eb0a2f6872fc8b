//! After any history of changes in Git, each machine equals `config render`.

use ichor_test_histories::{Change, Cluster, History, Order, Topic, histories};
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};

use crate::render::generated;

fn run_random(seed: u8) {
    let cases = if std::env::var_os("ICHOR_LONG").is_some() {
        5000
    } else {
        30
    };
    let config = Config {
        cases,
        failure_persistence: None,
        ..Config::default()
    };
    TestRunner::new_with_rng(
        config,
        TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
    )
    .run(&histories(seed), |history| {
        Cluster::run(&history, generated)
            .map(drop)
            .map_err(TestCaseError::fail)
    })
    .unwrap();
    println!("proof: {cases} histories on Talos 1.{seed}: every machine equals config render");
}

#[test]
fn random_histories_in_the_form_of_talos_1_13() {
    run_random(13);
}

#[test]
fn random_histories_in_the_form_of_talos_1_14() {
    run_random(14);
}

/// Runs `changes` on a cluster whose machines all have `topics`.
fn run(topics: &[Topic], changes: &[Change]) {
    for minor in [13, 14] {
        let initial = topics.iter().map(|topic| (*topic, 0, 0b111)).collect();
        Cluster::run(
            &History {
                minor,
                initial,
                changes: changes.to_vec(),
            },
            generated,
        )
        .unwrap();
    }
}

#[test]
fn a_replaced_machine_has_no_value_that_git_dropped() {
    run(
        &[Topic::Mirror, Topic::Sysctl, Topic::File],
        &[
            Change::Set(0, Topic::Mirror, 1),
            Change::Set(0, Topic::File, 1),
            Change::Drop(0, Topic::Sysctl),
            Change::Replace(2),
        ],
    );
}

#[test]
fn a_dropped_setting_returns_to_the_generated_default() {
    for topic in [
        Topic::Exemption,
        Topic::Enforce,
        Topic::Prism,
        Topic::Seccomp,
        Topic::LoadBalancers,
    ] {
        run(&[topic], &[Change::Drop(0, topic), Change::Drop(1, topic)]);
    }
}

#[test]
fn a_patch_that_is_renamed_and_edited_replaces_its_values() {
    for order in [Order::Together, Order::OldFirst, Order::NewFirst] {
        for topic in [Topic::Mirror, Topic::File] {
            run(
                &[topic],
                &[Change::Rename {
                    patch: 0,
                    order,
                    adopts: true,
                    edit: Some((topic, 1)),
                }],
            );
        }
    }
}

/// Two patches with one priority set a list, and the new name of one changes their order.
fn rename_to_another_rank(adopts: bool) {
    let history = History {
        minor: 14,
        initial: vec![
            (Topic::File, 1, 5),
            (Topic::File, 0, 7),
            (Topic::Sysctl, 0, 6),
        ],
        changes: vec![
            Change::Target(4, 7),
            Change::Target(0, 7),
            Change::Rename {
                patch: 4,
                order: Order::OldFirst,
                adopts,
                edit: None,
            },
        ],
    };
    Cluster::run(&history, generated).unwrap();
}

#[test]
fn a_list_that_keeps_the_order_of_a_deleted_patch_is_reported() {
    rename_to_another_rank(false);
}

#[test]
fn an_inherited_list_gets_the_order_of_the_current_patches() {
    rename_to_another_rank(true);
}
