mod adoption;
mod examples;
mod files;
mod forms;
mod joining;
mod machine;
mod migration;
mod network;
mod node;
mod parsing;
mod paths;
mod secrecy;
mod unknown;
mod volumes;

use ichor_api::TalosMachine;
use ichor_api::machine::{ConfigurationEntry, EntryState};

use self::machine::{assert_equivalent, object};
use super::*;

const OLD: &str = "version: v1alpha1\nmachine:\n    type: worker # by hand\n    token: secret\n    sysctls:\n        vm.swappiness: \"60\"\ncluster:\n    etcd:\n        extraArgs: {}\n";
const NEW: &str = "version: v1alpha1\nmachine:\n    type: worker\n---\napiVersion: v1alpha1\nkind: KubeNodeConfig\nlabels:\n    zone: a\n---\napiVersion: v1alpha1\nkind: SysctlConfig\nparams:\n    vm.swappiness: \"60\"\n";

pub(super) fn patch(name: &str, priority: i32, text: &str) -> ParsedPatch {
    ParsedPatch::new(serde_json::from_value(serde_json::json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": name},
        "spec": {"clusterRef": {"name": "demo"}, "target": {"role": "controlplane"}, "priority": priority, "patch": text},
    }))
    .unwrap())
}

fn wanted(patches: &[ParsedPatch]) -> Wanted {
    super::wanted(patches, &object())
}

fn plan(
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    text: &str,
    boot: &str,
) -> Result<Plan, PlanError> {
    plan_in_trial(recorded, wanted, text, text, boot)
}

fn plan_in_trial(
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    active: &str,
    text: &str,
    boot: &str,
) -> Result<Plan, PlanError> {
    crate::plan(
        &Context::new(&[], &object()),
        recorded,
        wanted,
        active,
        text,
        boot,
    )
}

fn states(plan: &Plan) -> Vec<EntryState> {
    plan.entries.iter().map(|entry| entry.state).collect()
}

#[test]
fn merge_is_shared_only_by_machines_with_the_same_usable_patches() {
    let named = |name: &str| {
        let mut machine = object();
        machine.metadata.name = Some(name.to_owned());
        machine
    };
    let machines = ["cp-1", "cp-2", "cp-3"].map(named);
    let sysctl = |key| format!("machine: {{sysctls: {{test.{key}: '1'}}}}");
    let mut patches = vec![
        patch("all", 0, &sysctl("all")),
        machine::inline("own", &sysctl("own")),
    ];
    let merges = |patches: &[ParsedPatch]| {
        let mut shared = SharedWanted::new(patches);
        machines.each_ref().map(|machine| shared.of(machine))
    };
    let [first, second, third] = merges(&patches);
    assert_eq!((first.len(), second.len()), (2, 1));
    assert!(std::sync::Arc::ptr_eq(&second, &third));

    patches.push(patch("unusable", 0, "machine: ["));
    let [_, second, third] = merges(&patches);
    assert!(!std::sync::Arc::ptr_eq(&second, &third));
}

#[test]
fn patch_changes_only_its_entries_and_reverts_fully() {
    let text = "machine:\n  sysctls: {vm.swappiness: 10, net.core.somaxconn: \"1024\"}\n  nodeLabels: {zone: b, rack: \"\"}\n";
    let patches = [patch("a", 0, text)];
    for own in [OLD, NEW] {
        let first = plan(&[], &wanted(&patches), own, "boot").unwrap();
        let given = first.text.clone().unwrap();
        assert_eq!(
            (states(&first), first.effect),
            (vec![EntryState::Sending; 4], Effect::Live)
        );
        for part in [
            "swappiness: \"10\"",
            "somaxconn: \"1024\"",
            "zone: b",
            "rack: \"\"",
        ] {
            assert!(given.contains(part), "{part}: {given}");
        }
        let kept = own
            .lines()
            .filter(|line| !line.contains("60") && !line.contains("zone"));
        for line in kept {
            assert!(given.contains(line), "{line}: {given}");
        }
        // Applying is idempotent.
        let again = plan(&first.entries, &wanted(&patches), &given, "boot").unwrap();
        assert_eq!(
            (states(&again), &again.text),
            (vec![EntryState::Applied; 4], &None)
        );

        let back = plan(&again.entries, &wanted(&[]), &given, "boot").unwrap();
        let text = back.text.unwrap();
        assert_equivalent(&text, own);
        let end = plan(&back.entries, &wanted(&[]), &text, "boot").unwrap();
        assert_eq!((end.entries, end.text), (Vec::new(), None));
    }
}

#[test]
fn external_change_is_kept_and_reported_as_a_conflict() {
    let patches = [patch("a", 0, "machine: {sysctls: {vm.swappiness: \"10\"}}")];
    let first = plan(&[], &wanted(&patches), OLD, "boot").unwrap();
    let given = first.text.unwrap();
    let sent = plan(&first.entries, &wanted(&patches), &given, "boot")
        .unwrap()
        .entries;
    // Changing the patch is not a conflict, whether or not the new value has arrived.
    let later = [patch("a", 0, "machine: {sysctls: {vm.swappiness: \"20\"}}")];
    let change = plan(&sent, &wanted(&later), &given, "boot").unwrap();
    for now in [&given, change.text.as_ref().unwrap()] {
        let seen = plan(&change.entries, &wanted(&later), now, "boot").unwrap();
        assert!(!states(&seen).contains(&EntryState::Conflict), "{seen:?}");
    }
    // The configuration never arrived, or the response was lost.
    let again = plan(&first.entries, &wanted(&patches), OLD, "boot").unwrap();
    assert_eq!(again.text.as_ref(), Some(&given));
    for other in ["30", "60"] {
        let theirs = given.replace("\"10\"", &format!("\"{other}\""));
        let met = plan(&sent, &wanted(&patches), &theirs, "boot").unwrap();
        assert_eq!(
            (states(&met), &met.text),
            (vec![EntryState::Conflict], &None),
            "{other}"
        );
        // Deleting the patch resolves the conflict and keeps the external value.
        let gone = plan(&met.entries, &wanted(&[]), &theirs, "boot").unwrap();
        assert_eq!((gone.entries, gone.text), (Vec::new(), None));
    }
}

#[test]
fn entry_is_found_in_either_document_and_unsafe_configurations_are_refused() {
    let patches = [patch("a", 0, "machine: {sysctls: {vm.swappiness: \"10\"}}")];
    let both = format!("{OLD}---\napiVersion: v1alpha1\nkind: SysctlConfig\nparams:\n    a: b\n");
    let given = plan(&[], &wanted(&patches), &both, "boot").unwrap();
    assert_eq!(given.entries[0].before.as_deref(), Some("60"));
    assert!(!given.text.unwrap().contains("60"));
    let shared = "machine:\n    sysctls: &all\n        a: b\n    sysfs: *all\n";
    plan(&[], &wanted(&patches), shared, "boot").unwrap_err();
    let omni = format!("{OLD}---\napiVersion: v1alpha1\nkind: SideroLinkConfig\n");
    plan(&[], &wanted(&patches), &omni, "boot").unwrap_err();
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(64))]
    /// Under any sequence of applies, lost requests, reboots and external edits, external changes
    /// are kept, and removing all patches restores the original values.
    #[test]
    fn removed_patches_leave_no_trace(events in proptest::collection::vec((0..8_u8, 0..4_u8), 0..40)) {
        let texts = [
            "{a: b}",
            "{vm.swappiness: \"10\"}",
            "{vm.swappiness: \"20\", a: c}",
        ];
        let said_by = |sysctls: u8, etcd: u8| {
            let sysctls = texts.get(usize::from(sysctls)).copied().unwrap_or("{}");
            let etcd = match etcd {
                0 => "{}".to_owned(),
                value => format!("{{heartbeat-interval: {value}00}}"),
            };
            let text = format!("machine: {{sysctls: {sysctls}}}\ncluster: {{etcd: {{extraArgs: {etcd}}}}}");
            wanted(&[patch("a", 0, &text)])
        };
        let (mut active, mut persistent) = (OLD.to_owned(), OLD.to_owned());
        let (mut boot, mut others, mut record) = (0, 0, Vec::new());
        let (mut sysctls, mut etcd) = (3, 0);
        let all = events.into_iter().map(Some).chain([None; 12]);
        for event in all {
            match event {
                Some((0, value)) => sysctls = value,
                Some((1, value)) => etcd = value,
                Some((2, _)) => { boot += 1; active.clone_from(&persistent); }
                // Another tool edits the active configuration.
                Some((3, _)) => {
                    others += 1;
                    active = active.replace("token: secret", "token: secret#");
                    persistent.clone_from(&active);
                }
                event => {
                    if event.is_none() {
                        (sysctls, etcd) = (3, 0);
                    }
                    if is_in_between(&active, &persistent, &record) {
                        boot += 1;
                        active.clone_from(&persistent);
                    }
                    let now = plan(&record, &said_by(sysctls, etcd), &persistent, &boot.to_string()).unwrap();
                    proptest::prop_assert!(!states(&now).contains(&EntryState::Conflict));
                    let is_recorded = record == now.entries;
                    record = now.entries;
                    // The request may be lost.
                    if let Some(text) = now.text.filter(|_| event.is_none_or(|(_, luck)| luck > 0)) {
                        persistent = text;
                        if now.effect == Effect::Live {
                            active.clone_from(&persistent);
                        }
                    } else if event.is_none() && is_recorded {
                        boot += 1;
                        active.clone_from(&persistent);
                    }
                }
            }
        }
        let before = OLD.replace("secret", &format!("secret{}", "#".repeat(others)));
        assert_equivalent(&persistent, &before);
        proptest::prop_assert_eq!(record, Vec::new());
    }
}

#[test]
fn boot_time_change_stays_staged_until_reboot() {
    let patches = [patch(
        "a",
        0,
        "machine: {sysctls: {a: b}}\ncluster: {etcd: {extraArgs: {heartbeat-interval: 200}}}",
    )];
    let all = wanted(&patches);
    let first = plan(&[], &all, OLD, "one").unwrap();
    let live = first.text.clone().unwrap();
    assert!(!live.contains("heartbeat"), "{live}");
    let second = plan(&first.entries, &all, &live, "one").unwrap();
    assert_eq!(second.effect, Effect::AtBoot);
    let text = second.text.unwrap();
    let waits = plan(&second.entries, &all, &text, "one").unwrap();
    assert_eq!(states(&waits), [EntryState::Staged, EntryState::Applied]);
    // Another tool wrote the active configuration, which dropped the staged change.
    let again = plan(&waits.entries, &all, &live, "one").unwrap();
    assert_eq!(again.effect, Effect::AtBoot);
    assert!(!is_in_between(&live, &text, &waits.entries));
    assert!(!is_in_between(&live, &text, &second.entries));
    let other = text.replace("type: worker", "type: controlplane");
    assert!(is_in_between(&live, &other, &waits.entries));
    let booted = plan(&waits.entries, &all, &text, "two").unwrap();
    assert_eq!(states(&booted), [EntryState::Sending, EntryState::Applied]);
    let booted = plan(&booted.entries, &all, &text, "two").unwrap();
    assert_eq!(states(&booted), [EntryState::Applied; 2]);
    let back = plan(&booted.entries, &wanted(&[]), &text, "two").unwrap();
    let back = plan(&back.entries, &wanted(&[]), &back.text.unwrap(), "two").unwrap();
    let text = back.text.clone().unwrap();
    assert!(!text.contains("heartbeat"), "{text}");
    let waits = plan(&back.entries, &wanted(&[]), &text, "two").unwrap();
    assert_eq!(
        (states(&waits), waits.text),
        (vec![EntryState::TakenBack], None)
    );
    let booted = plan(&waits.entries, &wanted(&[]), &text, "three").unwrap();
    assert!(boot::is_verifying(&booted.entries[0]));
    let end = plan(&booted.entries, &wanted(&[]), &text, "three").unwrap();
    assert_eq!(end.entries, []);
}

#[test]
fn risky_control_plane_change_is_tried_then_kept_or_reverted() {
    let says = |value: u8| {
        let text = format!("cluster: {{scheduler: {{extraArgs: {{v: {value}}}}}}}");
        wanted(&[patch("a", 0, &text)])
    };
    let first = plan(&[], &says(4), OLD, "boot").unwrap();
    assert_eq!(
        (states(&first), first.effect),
        (vec![EntryState::Tried], Effect::Tried)
    );
    let tried = first.text.unwrap();
    assert!(!is_in_between(&tried, OLD, &first.entries));
    let keep = plan_in_trial(&first.entries, &says(4), &tried, OLD, "boot").unwrap();
    assert_eq!((keep.trial, keep.arrived), (Trial::Runs, true));
    assert_eq!(
        (keep.effect, keep.text.as_ref()),
        (Effect::Live, Some(&tried))
    );
    let kept = plan(&keep.entries, &says(4), &tried, "boot").unwrap();
    assert_eq!(
        (states(&kept), kept.text),
        (vec![EntryState::Applied], None)
    );
    // The trial ends before any other change is sent.
    let other = plan_in_trial(&first.entries, &says(5), &tried, OLD, "boot").unwrap();
    assert_eq!(
        (other.trial, other.text.as_deref()),
        (Trial::Over, Some(OLD))
    );

    let mut failed = first.entries;
    failed[0].state = EntryState::Failed;
    let again = plan(&failed, &says(4), OLD, "boot").unwrap();
    assert_eq!((&again.entries, &again.text), (&failed, &None));
    let other = plan(&failed, &says(5), OLD, "boot").unwrap();
    assert_eq!(other.effect, Effect::Tried);
    let gone = plan(&failed, &wanted(&[]), OLD, "boot").unwrap();
    assert_eq!((gone.entries, gone.text), (Vec::new(), None));
}

#[test]
fn document_is_merged_with_the_existing_one_and_reverts_fully() {
    let link = "apiVersion: v1alpha1\nkind: LinkConfig\nname: eth0\n";
    let own = format!("{OLD}---\n{link}addresses:\n    - address: 10.0.0.2/24\n");
    let text = format!(
        "{link}mtu: 9000\n---\napiVersion: v1alpha1\nkind: VLANConfig\nname: eth0.9\nparent: eth0\nvlanID: 9\n"
    );
    let all = wanted(&[patch("a", 0, &text)]);
    let first = plan(&[], &all, &own, "boot").unwrap();
    assert_eq!(
        (states(&first), first.effect),
        (vec![EntryState::Tried; 2], Effect::Tried)
    );
    let tried = first.text.unwrap();
    for part in ["10.0.0.2/24", "mtu: 9000", "vlanID: 9"] {
        assert!(tried.contains(part), "{tried}");
    }
    assert!(!is_in_between(&tried, &own, &first.entries));
    let keep = plan_in_trial(&first.entries, &all, &tried, &own, "boot").unwrap();
    assert_eq!(
        (keep.trial, keep.text.as_ref()),
        (Trial::Runs, Some(&tried))
    );
    let kept = plan(&keep.entries, &all, &tried, "boot").unwrap();
    assert_eq!(
        (states(&kept), kept.text),
        (vec![EntryState::Applied; 2], None)
    );

    // Items that the machine already has are not added again.
    let has = format!("{link}addresses: [{{address: 10.0.0.2/24}}]\n");
    let adopted = plan(&[], &wanted(&[patch("a", 0, &has)]), &own, "boot").unwrap();
    assert_eq!(
        (states(&adopted), adopted.text),
        (vec![EntryState::Applied], None)
    );

    // The revert also runs as a trial, because the network may have changed since.
    let none = wanted(&[]);
    let back = plan(&kept.entries, &none, &tried, "boot").unwrap();
    let given = back.text.clone().unwrap();
    assert_eq!(back.effect, Effect::Tried);
    assert_equivalent(&given, &own);
    let keep = plan_in_trial(&back.entries, &none, &given, &tried, "boot").unwrap();
    assert_eq!((keep.trial, keep.text), (Trial::Runs, Some(given.clone())));
    let gone = plan(&keep.entries, &none, &given, "boot").unwrap();
    assert_eq!((gone.entries, gone.text), (Vec::new(), None));
    // Reverting to the value that was just replaced needs no trial. An older value needs one.
    let mut sending = kept.entries;
    for (replaces, effect) in [(None, Effect::Live), (Some("{}"), Effect::Tried)] {
        for own in &mut sending {
            own.state = EntryState::Sending;
            own.replaces = replaces.map(str::to_owned).into_iter().collect();
        }
        let back = plan(&sending, &none, &tried, "boot").unwrap();
        assert_eq!(back.effect, effect);
    }
    let mut failed = back.entries;
    for own in &mut failed {
        own.state = EntryState::Failed;
    }
    let stays = plan(&failed, &none, &tried, "boot").unwrap();
    assert_eq!((&stays.entries, stays.text), (&failed, None));
    let again = plan(&failed, &all, &tried, "boot").unwrap();
    assert_eq!(states(&again), [EntryState::Applied; 2]);
}

#[test]
fn failed_change_is_withheld_from_other_machines() {
    let machine = |name: &str, configuration: &[ConfigurationEntry]| -> TalosMachine {
        serde_json::from_value(serde_json::json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {"name": name, "uid": name},
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
            "status": {"configuration": configuration},
        }))
        .unwrap()
    };
    let link = |mtu| {
        let text = format!("{{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, mtu: {mtu}}}");
        patch("link", 0, &text)
    };
    let sysctl = patch("sysctl", 0, "machine: {sysctls: {vm.swappiness: 10}}");
    let given = |patches: &[ParsedPatch]| {
        let first = plan(&[], &wanted(patches), OLD, "boot").unwrap();
        first.entries
    };
    let mut failed = given(&[link(9000)]);
    failed[0].state = EntryState::Failed;
    let first = machine("cp-1", &failed);
    let both = [link(9000), sysctl];
    let titles = |own: &[ConfigurationEntry]| -> Vec<String> {
        let machine = machine("cp-2", own);
        let due = due(&both, &machine, &[&first, &machine]);
        let said = due
            .iter()
            .map(|(Entry { key, .. }, (value, _))| format!("{key} {value}"));
        said.collect()
    };
    assert_eq!(titles(&[]), ["vm.swappiness 10"]);
    // The machine keeps its earlier value from that patch.
    assert_eq!(
        titles(&given(&[link(1400)])),
        ["eth0 {\"mtu\":1400}", "vm.swappiness 10"]
    );
    // A machine with a further patch for the same document does not receive the failed part either.
    let mut own = patch(
        "own",
        0,
        "{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, up: true}",
    );
    own.patch.spec.target =
        serde_json::from_value(serde_json::json!({"machines": ["cp-2"]})).unwrap();
    assert_eq!(
        due(&[link(9000), own], &machine("cp-2", &[]), &[&first]),
        Wanted::new()
    );
    // A different value is not withheld.
    failed[0].value = "{\"mtu\":1}".to_owned();
    let first = machine("cp-1", &failed);
    assert_eq!(due(&both, &machine("cp-2", &[]), &[&first]).len(), 2);
}

#[test]
fn higher_priority_wins_then_the_later_name() {
    let says = |value: &str| format!("machine: {{sysctls: {{a: \"{value}\"}}}}");
    let patches = [
        patch("b", 0, &says("b")),
        patch("a", 0, &says("a")),
        patch("0", 1, &says("0")),
    ];
    let of = |patches: &[ParsedPatch]| wanted(patches).into_values().next().unwrap().0;
    assert_eq!(
        (of(&patches), of(&patches[..2])),
        ("0".to_owned(), "b".to_owned())
    );
}
