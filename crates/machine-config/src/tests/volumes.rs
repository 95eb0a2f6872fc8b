//! A staged change of encryption, as a release that did not read the disk has stored it.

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
