use base64::Engine as _;
use clap::Parser as _;
use ichor_backup::contents::{LocalVolume, Member, Objects};
use ichor_talos::recovery::Discovered;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::decide::{Step, decide};
use super::journal::{Call, Entry, Intent, Outcome, Plan, Progress, Target};
use super::observe::{Observed, Role, Service};
use super::survey::{Machine, Survey};
use super::{Refusal, check_resume, checks, loss, members};

/// A restore of three machines after these calls, all sent to the boot `old` of cp-1.
fn progress(calls: &[Call]) -> Progress {
    let machines = (1..=3).map(|n| Target {
        name: format!("cp-{n}"),
        address: format!("192.0.2.{n}:50000"),
        boot_id: "old".into(),
        partition: Some("EPHEMERAL".into()),
        ..Target::default()
    });
    let mut progress = Progress::default();
    progress.apply(Entry::Planned(Plan {
        machines: machines.collect(),
        ..Plan::default()
    }));
    for &call in calls {
        progress.apply(Entry::Intent(Intent {
            call,
            machine: "cp-1".into(),
            boot_id: "old".into(),
        }));
    }
    progress
}

fn seen(boot_id: &str, service: Service, has_data: bool) -> Observed {
    Observed {
        boot_id: boot_id.into(),
        service,
        has_data,
        ..Observed::default()
    }
}

fn rule<T>(result: Result<T, Refusal>) -> Result<T, &'static str> {
    result.map_err(|refusal| refusal.rule())
}

/// The next step when the other two machines are wiped.
fn next(progress: &Progress, first: Observed) -> Result<Step, &'static str> {
    let wiped = Some(seen("new", Service::Preparing, false));
    rule(decide(progress, &[Some(first), wiped.clone(), wiped], 0))
}

#[test]
fn a_wipe_needs_a_new_boot_and_a_mounted_empty_directory() {
    let progress = progress(&[Call::Reset]);
    for (first, step) in [
        (
            seen("old", Service::Preparing, false),
            Step::Send(Call::Reset, vec![0]),
        ),
        (
            seen("new", Service::Running, true),
            Step::Send(Call::Reset, vec![0]),
        ),
        (seen("new", Service::Other, false), Step::Wait(0)),
        (
            seen("new", Service::Failed, false),
            Step::Send(Call::Reboot, vec![0]),
        ),
        (
            seen("new", Service::Preparing, false),
            Step::Send(Call::Bootstrap, vec![0]),
        ),
    ] {
        assert_eq!(next(&progress, first), Ok(step));
    }
}

#[test]
fn consent_does_not_cover_a_changed_situation() {
    let mut progress = progress(&[]);
    let survivor = || seen("old", Service::Running, true);
    let leader = |boot_id| Observed {
        role: Some(Role::Leader),
        ..seen(boot_id, Service::Running, true)
    };
    assert_eq!(next(&progress, leader("old")), Err("quorum"));
    assert_eq!(
        next(
            &progress,
            Observed {
                node_id: "other".into(),
                ..survivor()
            }
        ),
        Err("machine")
    );
    assert_eq!(
        rule(decide(&progress, &[Some(survivor()), None, None], 0)),
        Ok(Step::Wait(1))
    );
    assert_eq!(
        rule(decide(&progress, &vec![Some(survivor()); 3], 100_000)),
        Err("journal")
    );
    progress.plan.rollback = true;
    assert_eq!(
        next(&progress, leader("old")),
        Ok(Step::Send(Call::Reset, vec![0]))
    );
    assert_eq!(next(&progress, leader("new")), Err("journal"));
    progress.is_attended = true;
    assert_eq!(
        next(&progress, leader("new")),
        Ok(Step::Send(Call::Reset, vec![0]))
    );
    progress.plan.machines[0].partition = None;
    assert_eq!(next(&progress, survivor()), Err("journal"));
}

#[test]
fn an_accepted_bootstrap_is_repeated_only_after_a_reboot() {
    let mut progress = progress(&[Call::Bootstrap]);
    progress.apply(Entry::Bootstrap(Outcome::Accepted));
    assert_eq!(
        next(&progress, seen("old", Service::Preparing, false)),
        Ok(Step::Wait(0))
    );
    assert_eq!(
        next(&progress, seen("new", Service::Preparing, false)),
        Ok(Step::Send(Call::Bootstrap, vec![0]))
    );
    assert_eq!(
        next(&progress, seen("old", Service::Failed, true)),
        Err("restored-data")
    );
}

fn any_machine() -> impl Strategy<Value = Option<Observed>> {
    use prop::sample::select;
    let services = [
        Service::Preparing,
        Service::Running,
        Service::Failed,
        Service::Finished,
        Service::Other,
    ];
    let other = (
        select(vec!["old", "new"]),
        select(services.to_vec()),
        any::<bool>(),
    );
    prop_oneof![
        Just(Some(seen("new", Service::Preparing, false))),
        prop::option::of(
            other.prop_map(|(boot_id, service, has_data)| seen(boot_id, service, has_data))
        ),
    ]
}

proptest! {
    #[test]
    fn no_state_leads_to_a_second_cluster_or_wipes_the_new_one(
        observed in prop::collection::vec(any_machine(), 3),
        calls in prop::sample::subsequence(vec![Call::Reset, Call::Bootstrap], 0..=2),
    ) {
        match decide(&progress(&calls), &observed, 0) {
            Ok(Step::Send(Call::Reset, _)) => prop_assert!(!calls.contains(&Call::Bootstrap)),
            Ok(Step::Send(Call::Bootstrap, machines)) => {
                prop_assert_eq!(machines, [0]);
                prop_assert!(observed.iter().all(|m| m.as_ref().is_some_and(|m| !m.has_data)));
            }
            _ => {}
        }
    }
}

#[derive(clap::Parser)]
struct Restore {
    #[command(flatten)]
    args: super::RestoreArgs,
}

#[test]
fn a_resumed_restore_keeps_its_source_and_its_bootstrap_machine() {
    let resume = |call, flags: &str| {
        let line = format!("restore -n 192.0.2.1,192.0.2.2 {flags}");
        let args = Restore::parse_from(line.split_whitespace()).args;
        rule(check_resume(&args, &progress(&[call]))).map(|names| names.join(","))
    };
    assert_eq!(resume(Call::Reset, "-n 192.0.2.3"), Ok(String::new()));
    assert_eq!(
        resume(Call::Reset, "--offline cp-1,192.0.2.3"),
        Ok("cp-1,cp-3".into())
    );
    for flags in [
        "",
        "-n 192.0.2.3,192.0.2.4",
        "-n 192.0.2.3 --from other",
        "--offline cp-1,cp-3",
    ] {
        assert_eq!(resume(Call::Bootstrap, flags), Err("journal"), "{flags}");
    }
}

/// cp-1, with `document` staged for its next boot.
fn machine(document: Value) -> Machine {
    Machine {
        name: "cp-1".into(),
        address: "192.0.2.1:50000".into(),
        configurations: [vec![], vec![document]],
        ..Machine::default()
    }
}

#[test]
fn unsuitable_etcd_settings_are_refused() {
    let with = |flags: Value| machine(json!({"cluster": {"etcd": {"extraArgs": flags}}}));
    assert_eq!(
        rule(checks::configuration(&machine(
            json!({"machine": {"type": "init"}})
        ))),
        Err("machine")
    );
    assert_eq!(
        rule(checks::configuration(&with(
            json!({"force-new-cluster": true})
        ))),
        Err("machine")
    );
    assert_eq!(
        rule(checks::configuration(&with(
            json!({"force-new-cluster": "false"})
        ))),
        Ok(())
    );
    let small = with(json!({"quota-backend-bytes": "100"}));
    assert_eq!(
        [99, 100].map(|bytes| rule(checks::quota(&small, bytes))),
        [Ok(100), Err("quota")]
    );
    for (image, stored, is_accepted) in [
        ("mirror:5000/etcd:3.7.1@sha256:00", Some("3.6.0"), true),
        ("etcd:v3.6.5", None, true),
        ("etcd:3.7.1", None, false),
        ("etcd:v3.6.5", Some("3.7.0"), false),
        ("etcd:latest", Some("3.6.0"), false),
    ] {
        let machine = Machine {
            etcd_image: Some(image.into()),
            ..Machine::default()
        };
        assert_eq!(
            checks::version(&machine, stored).is_ok(),
            is_accepted,
            "{image}"
        );
    }
}

#[test]
fn the_kubernetes_ca_outweighs_the_uid_and_the_addresses() {
    let pem =
        |body: &str| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    let objects = |authorities, uid: &str| Objects {
        authorities,
        cluster_uid: Some(uid.into()),
        ..Objects::default()
    };
    let members = [Member {
        name: "cp-1".into(),
        peer_urls: vec!["https://192.0.2.1:2380".into()],
    }];
    for document in [
        json!({"cluster": {"ca": {"crt": base64::engine::general_purpose::STANDARD.encode(pem("AAAA"))}}}),
        json!({"kind": "KubeAPIServerCAConfig", "issuingCA": {"cert": pem("AAAA")}}),
    ] {
        let (machines, survivors) = ([machine(document)], [objects(String::new(), "ours")]);
        let accepts =
            |ca, uid| checks::identity(&machines, &objects(ca, uid), &members, &survivors).is_ok();
        assert!(accepts(pem("BBBB") + &pem("AAAA"), "other"));
        assert!(!accepts(pem("BBBB"), "ours"));
        assert!(accepts(String::new(), "ours"));
        assert!(!accepts(String::new(), "other"));
    }
}

#[test]
fn members_from_the_snapshot_and_from_discovery_must_be_declared() {
    let discovered: Discovered =
        serde_json::from_value(json!({"nodeId": "4", "hostname": "cp-4"})).unwrap();
    let survey = Survey {
        machines: vec![Machine {
            discovered: vec![discovered],
            ..machine(json!({}))
        }],
        ..Survey::default()
    };
    let stored = [
        ("cp-1", "10.0.0.1"),
        ("cp-2", "[2001:db8::2]"),
        ("", "192.0.2.3"),
    ]
    .map(|(name, host)| Member {
        name: name.into(),
        peer_urls: vec![format!("https://{host}:2380")],
    });
    let account = |offline: &str| {
        let offline: Vec<_> = offline.split_whitespace().map(str::to_owned).collect();
        let absent = members::absent(&survey, stored.iter());
        members::account(&survey, &absent, &offline).map(|()| absent)
    };
    assert!(
        matches!(account(""), Err(Refusal::Unaccounted { flag, .. }) if flag.to_string().contains("192.0.2.3,cp-2,cp-4"))
    );
    assert_eq!(account("192.0.2.3 2001:db8::2 cp-4").unwrap().len(), 3);
    assert!(matches!(account("cp-1"), Err(Refusal::NotOffline(_))));
    assert!(matches!(account("cp-9"), Err(Refusal::UnknownOffline(_))));
}

#[test]
fn only_volumes_on_the_wiped_partition_are_lost() {
    let mounts = [
        ("/dev/loop0", "/"),
        ("/dev/sda5", "/var"),
        ("overlay", "/opt"),
        ("/dev/sdb1", "/var/mnt/disk"),
        ("/dev/sda5", "/var/mnt/bind"),
        ("share", "/var/mnt/virtiofs"),
    ]
    .map(|(device, path)| ichor_talos::files::Mount {
        device: device.into(),
        path: path.into(),
    });
    let volumes = [
        ("/var/mnt/disk/a", Some("cp-1")),
        ("/var/mnt/disk2", Some("cp-1")),
        ("/var/mnt/bind/a", Some("cp-1")),
        ("/var/mnt/virtiofs/a", Some("cp-1")),
        ("/dev/sdc", Some("cp-1")),
        ("/var/other", Some("worker-1")),
        ("/opt/a", None),
    ];
    let volumes = volumes.map(|(path, node)| LocalVolume {
        name: path.into(),
        path: path.into(),
        nodes: node.map(|node| vec![node.into()]),
    });
    let objects = Objects {
        local_volumes: volumes.into(),
        ..Objects::default()
    };
    let lost: Vec<_> = loss::volumes(&machine(json!({})), &objects, &mounts)
        .into_keys()
        .collect();
    assert_eq!(lost, ["/opt/a", "/var/mnt/bind/a", "/var/mnt/disk2"]);
}
