//! A component receives the path of a new file only after the machine has booted with that file.

use ichor_api::config_record::HeldReason::NeedsFile;

use super::machine::{KEY, Machine, adopting, assert_equivalent, from_secret, inline, object};
use crate::Effect::{AtBoot, Tried};
use crate::{Context, Entry, merge_all, wanted};

const ORIGINAL: &str = "machine: {type: controlplane}";
const FILE: &str = "machine: {files: [{path: /var/lib/oidc/auth.yaml, op: create, content: a}]}";

fn api_server(host_path: &str, mount_path: &str) -> String {
    format!(
        "cluster: {{apiServer: {{extraArgs: {{authentication-config: /etc/oidc/auth.yaml}}, extraVolumes: [{{hostPath: {host_path}, mountPath: {mount_path}}}]}}}}"
    )
}

fn usual() -> String {
    api_server("/var/lib/oidc", "/etc/oidc")
}

#[test]
fn the_users_of_a_new_file_are_tried_after_the_boot() {
    let users = [
        (usual(), 2),
        (api_server("/var/lib/oidc/auth.yaml", "/etc/oidc/auth.yaml"), 2),
        (
            "machine: {kubelet: {extraArgs: {a: /etc/a}, extraMounts: [{source: /var/lib/oidc/, destination: /etc}]}}".to_owned(),
            2,
        ),
        (
            "machine: {pods: [{spec: {containers: [{args: [--config=/var/lib/oidc/auth.yaml]}]}}]}".to_owned(),
            1,
        ),
    ];
    for (user, entries) in users {
        for parse in [inline, from_secret] {
            let patches = [parse("file", FILE), parse("user", &user)];
            let mut machine = Machine::new(ORIGINAL);
            assert_eq!(machine.apply(&patches), [AtBoot], "{user}");
            assert_eq!(machine.held(), vec![NeedsFile; entries]);
            machine.boot();
            assert_eq!(machine.apply(&patches), [Tried]);
            assert_eq!(machine.held(), []);
            machine.assert_restores(ORIGINAL);
        }
    }
}

#[test]
fn the_users_also_wait_while_the_file_is_not_staged_or_is_left_out_of_a_join() {
    let (patches, machine) = ([inline("file", FILE), inline("user", &usual())], object());
    let context = Context {
        seal: Some(&KEY),
        ..Context::new(&patches, &machine)
    };
    let mut values = wanted(&patches, &machine);
    let joined = merge_all(&context, &[], &values, ORIGINAL).unwrap();
    assert_eq!((joined.held.len(), joined.entries.len()), (0, 3));

    values.remove(&Entry::new("machine.files", ""));
    let joined = merge_all(&context, &[], &values, ORIGINAL).unwrap();
    let running = crate::plan(&context, &[], &values, ORIGINAL, ORIGINAL, "1").unwrap();
    for plan in [joined, running] {
        assert_eq!((plan.held.len(), plan.text), (2, None));
    }
}

#[test]
fn other_changes_do_not_wait_for_a_new_file() {
    for other in [
        "cluster: {apiServer: {extraArgs: {audit-log-path: /var/log/a}}}".to_owned(),
        api_server("/var/lib/oidc-other", "/etc/oidc"),
    ] {
        let mut machine = Machine::new(ORIGINAL);
        let sent = machine.apply(&[inline("file", FILE), inline("other", &other)]);
        assert_eq!((sent, machine.held()), (vec![Tried, AtBoot], vec![]));
    }
    let mut machine = Machine::new(ORIGINAL);
    let ttl = "cluster: {apiServer: {extraArgs: {event-ttl: 2h}}}";
    machine.apply(&[
        inline("file", FILE),
        inline("user", &usual()),
        inline("ttl", ttl),
    ]);
    assert!(machine.active.contains("event-ttl") && !machine.active.contains("/etc/oidc"));
}

#[test]
fn a_file_that_the_machine_has_delays_nothing() {
    let both = format!("{FILE}\n{}", usual());
    let mut machine = Machine::new(&both);
    assert_eq!(machine.apply(&[adopting("p", &both)]), []);
    assert_equivalent(&machine.text, &both);

    let mut machine = Machine::new(FILE);
    let edited = adopting("p", &both.replace("content: a", "content: b"));
    assert_eq!(machine.apply(&[edited]), [Tried, AtBoot]);
}
