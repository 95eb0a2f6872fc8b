//! Changes of encryption and keys, given what Talos reports about the disk.

use ichor_api::config_record::HeldReason;

use super::NEW;
use super::machine::{Machine, allowing, document, inline};
use crate::Effect;
use crate::data::{Data, Volume};

#[test]
fn a_staged_change_that_would_stop_the_boot_is_taken_back() {
    let keys = "name: EPHEMERAL, encryption: {provider: luks2, keys: [{slot: 0, nodeID: {}}]}";
    let patch = inline("luks", &document("VolumeConfig", keys));
    let patches = [allowing(patch, "VolumeConfig.encryption")];
    for is_encrypted in [false, true] {
        let mut machine = Machine::new(NEW);
        assert_eq!(machine.apply(&patches), [Effect::AtBoot]);
        let wanted = if is_encrypted {
            machine.reboot(&patches);
            assert_eq!(machine.apply(&[]), [Effect::AtBoot]);
            &[]
        } else {
            &patches[..]
        };
        let volume = Volume {
            id: "EPHEMERAL".to_owned(),
            device: "/dev/sda5".to_owned(),
            is_encrypted,
            is_ready: true,
            ..Volume::default()
        };
        machine.data = Some(Data {
            active: machine.active.clone(),
            volumes: vec![volume],
            uses: Ok(Vec::new()),
        });
        assert_eq!(machine.apply(wanted), [Effect::Live]);
        assert_eq!(machine.text.contains("luks2"), is_encrypted);
        assert_eq!(machine.held[0].reason, HeldReason::NeedsReinstall);
    }
}

fn with_keys(keys: &str) -> [crate::ParsedPatch; 1] {
    let fields = format!(
        "name: data, provisioning: {{diskSelector: {{match: 'true'}}, minSize: 1GiB}}, encryption: {{provider: luks2, keys: [{keys}]}}"
    );
    let patch = inline("data", &document("UserVolumeConfig", &fields));
    [allowing(patch, "UserVolumeConfig.encryption")]
}

fn open(machine: &mut Machine, key_types: &[&str], only_slot: Option<i64>) {
    let volume = Volume {
        id: "u-data".to_owned(),
        device: "/dev/sda7".to_owned(),
        is_encrypted: true,
        is_ready: true,
        key_types: key_types.iter().map(ToString::to_string).collect(),
        only_slot,
    };
    machine.data = Some(Data {
        active: machine.active.clone(),
        volumes: vec![volume],
        uses: Ok(Vec::new()),
    });
}

const OLD_KEY: &str = "{slot: 0, nodeID: {}}";
const NEW_KEY: &str = "{slot: 1, tpm: {}}";

#[test]
fn only_a_key_that_talos_has_enrolled_replaces_another() {
    for (key_types, only_slot, kept, is_sent) in [
        (&["nodeID"][..], None, NEW_KEY, false),
        (&["nodeID", "tpm"], Some(0), NEW_KEY, false),
        (&["nodeID", "tpm"], Some(0), OLD_KEY, true),
        (&["nodeID", "tpm"], None, NEW_KEY, true),
    ] {
        let mut machine = Machine::new(NEW);
        machine.apply(&with_keys(&format!("{OLD_KEY}, {NEW_KEY}")));
        open(&mut machine, key_types, only_slot);
        let sent = machine.apply(&with_keys(kept));
        assert_eq!(sent, Vec::from_iter(is_sent.then_some(Effect::AtBoot)));
    }
}

#[test]
fn staged_keys_are_staged_again_if_lost_and_do_not_delay_an_unmount() {
    let mut machine = Machine::new(NEW);
    machine.apply(&with_keys(&format!("{OLD_KEY}, {NEW_KEY}")));
    open(&mut machine, &["nodeID", "tpm"], None);
    assert_eq!(machine.apply(&with_keys(NEW_KEY)), [Effect::AtBoot]);
    machine.text = machine.active.clone();
    assert_eq!(machine.apply(&with_keys(NEW_KEY)), [Effect::AtBoot]);
    assert_eq!(machine.apply(&[]), [Effect::Live]);
}
