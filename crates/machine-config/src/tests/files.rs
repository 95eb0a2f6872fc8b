//! A component receives the path of a new file only after the machine has booted with that file.

use ichor_api::config_record::HeldReason::NeedsFile;
use ichor_api::machine::EntryState::{Failed, Sending};

use super::machine::{KEY, Machine, adopting, assert_equivalent, from_secret, inline, object};
use crate::Effect::{AtBoot, Live, Tried};
use crate::{Context, Entry, ParsedPatch, due, merge_all, wanted};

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
        (
            "machine: {pods: [{spec: {volumes: [{hostPath: {path: /var/lib/oidc}}]}}]}".to_owned(),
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
        "machine: {pods: [{spec: {volumes: [{hostPath: {path: /}}]}}]}".to_owned(),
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
    assert_eq!(machine.apply(&[adopting("p", &both)]), [Tried]);
}

#[test]
fn a_second_file_in_a_mounted_directory_delays_only_its_own_users() {
    let mut machine = Machine::new(&format!("{FILE}\n{}", usual()));
    let argument = |name, text| {
        inline(
            name,
            &format!("cluster: {{apiServer: {{extraArgs: {text}}}}}"),
        )
    };
    let patches = [
        inline("file", &FILE.replace("auth.yaml", "ca.pem")),
        argument("log", "{audit-log-path: /var/log/a}"),
        argument("user", "{kubelet-certificate-authority: /etc/oidc/ca.pem}"),
    ];
    assert_eq!(machine.apply(&patches), [Tried, AtBoot]);
    assert!(machine.active.contains("audit-log-path"));
    assert_eq!(machine.held(), [NeedsFile]);
}

#[test]
fn a_joining_machine_gets_a_mount_although_a_second_file_in_it_is_pending() {
    let running = [inline("file", FILE), inline("user", &usual())];
    let pending = inline("second", &FILE.replace("auth.yaml", "ca.pem"));
    let (machine, values) = (object(), wanted(&running, &object()));
    let patches: Vec<_> = running.into_iter().chain([pending]).collect();
    let joined = merge_all(&Context::new(&patches, &machine), &[], &values, ORIGINAL).unwrap();
    assert_eq!((joined.held.len(), joined.entries.len()), (0, 3));
}

#[test]
fn arguments_that_the_file_replaces_stay_until_the_boot() {
    for (name, argument, effects) in [
        ("user", "token-auth-file", &[Live, Tried][..]),
        ("other", "oidc-issuer-url", &[Tried]),
    ] {
        let old = format!("cluster: {{apiServer: {{extraArgs: {{{argument}: a}}}}}}");
        let mut machine = Machine::new(ORIGINAL);
        machine.apply(&[inline(name, &old)]);
        let patches = [inline("file", FILE), inline("user", &usual())];
        assert_eq!(machine.apply(&patches), [AtBoot]);
        assert!(machine.active.contains(argument));
        machine.boot();
        assert_eq!(machine.apply(&patches), effects);
        assert!(!machine.text.contains(argument) && machine.text.contains("authentication-config"));
        machine.assert_restores(ORIGINAL);
    }
}

#[test]
fn a_trial_that_failed_without_the_file_is_repeated_with_it() {
    for earlier in [None, Some(api_server("/var/lib/old", "/etc/old"))] {
        let mut machine = Machine::new(ORIGINAL);
        if let Some(earlier) = &earlier {
            machine.apply(&[inline("user", earlier)]);
        }
        let before = machine.active.clone();
        machine.fail_trial(&[inline("user", &usual())]);

        let patches = [inline("file", FILE), inline("user", &usual())];
        assert_eq!(machine.apply(&patches), [AtBoot]);
        assert_equivalent(&machine.active, &before);
        assert!(!machine.states().contains(&Failed));
        machine.boot();
        assert_eq!(machine.apply(&patches), [Tried]);
        assert_equivalent(
            &machine.text,
            &format!(
                "{}\n{}",
                FILE.replace("{files", "{type: controlplane, files"),
                usual()
            ),
        );
        machine.assert_restores(ORIGINAL);
    }
}

fn arguments(name: &str, text: &str) -> ParsedPatch {
    inline(name, &format!("cluster: {{apiServer: {text}}}"))
}

#[test]
fn a_wrong_file_leaves_every_machine_with_its_oidc_arguments_until_it_is_corrected() {
    let old = || arguments("user", "{extraArgs: {oidc-issuer-url: a}}");
    let patches = |content| {
        [
            inline("file", &FILE.replace("content: a", content)),
            inline("user", &usual()),
        ]
    };
    let (wrong, right) = (patches("content: wrong"), patches("content: right"));
    let [mut canary, mut waiting, mut booted] = [(); 3].map(|()| Machine::new(ORIGINAL));
    for machine in [&mut canary, &mut waiting, &mut booted] {
        machine.apply(&[old()]);
        machine.apply(&wrong);
    }
    for machine in [&mut canary, &mut booted] {
        machine.boot();
        // The agent changes nothing else until it has verified the boot.
        let [file, _] = patches("content: wrong");
        assert_eq!(machine.apply(&[file, old()]), []);
    }
    canary.fail_trial(&wrong);
    assert_eq!(canary.apply(&wrong), []);
    canary.object.metadata.uid = Some("canary".to_owned());
    for peer in [&mut waiting, &mut booted] {
        peer.plan(&wrong).unwrap();
        let values = due(&wrong, &peer.object, &[&canary.object]);
        let context = Context {
            seal: Some(&KEY),
            ..Context::new(&wrong, &peer.object)
        };
        let boot = u8::from(peer.active == peer.text).to_string();
        let plan = crate::plan(
            &context,
            &peer.record,
            &values,
            &peer.active,
            &peer.text,
            &boot,
        );
        assert_eq!(plan.unwrap().text, None);
    }

    assert_eq!(canary.apply(&right), [AtBoot]);
    assert!(canary.active.contains("oidc-issuer-url"));
    canary.boot();
    assert_eq!(canary.apply(&right), [Tried]);
    assert!(
        !canary.text.contains("oidc-issuer-url") && canary.text.contains("authentication-config")
    );
    canary.assert_restores(ORIGINAL);
}

#[test]
fn an_argument_waits_with_its_mount_if_another_patch_delays_the_list() {
    let other = "{extraArgs: {a: /b/c}, extraVolumes: [{hostPath: /var/b, mountPath: /b}]}";
    let mount = "extraVolumes: [{hostPath: /var/lib/oidc, mountPath: /etc/oidc}]";
    let mut machine = Machine::new(ORIGINAL);
    machine.apply(&[arguments("user", &format!("{{{mount}}}"))]);
    let patches = [
        inline("file", FILE),
        inline("user", &usual()),
        arguments("other", other),
    ];
    assert_eq!(machine.apply(&patches), [AtBoot]);
    assert_eq!(machine.held(), [NeedsFile; 3]);
}

#[test]
fn an_unverified_value_is_removed_without_waiting_for_the_file() {
    let mut machine = Machine::new(ORIGINAL);
    machine.apply(&[arguments("user", "{extraArgs: {harmful: a}}")]);
    machine.record[0].state = Sending;
    machine.apply(&[inline("file", FILE), inline("user", &usual())]);
    assert!(!machine.active.contains("harmful"));
}
