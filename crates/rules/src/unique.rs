//! Detects duplicate TalosMachines: the same address or Node name within a cluster, or the same
//! machine anywhere in the installation.

use std::net::IpAddr;

use ichor_api::TalosMachine;
use ichor_api::machine::MachineIdentity;

/// A value that two machines both claim.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display(
    "{field} {value:?} is already used by TalosMachine {with} and must be unique in the cluster. Correct the value, or remove {with} first if that machine no longer exists"
)]
pub struct Clash {
    /// The other machine.
    pub with: String,
    /// The field: `spec.address` or `spec.nodeName`.
    pub field: &'static str,
    /// The value as this machine has it.
    pub value: String,
}

/// The default port of the Talos API.
const DEFAULT_PORT: u16 = 50000;

/// Normalizes an address: lowercase host, shortest IP form and explicit port. Text that is not an
/// address is left unchanged.
pub fn canonical(address: &str) -> (String, u16) {
    let host_of = |host: &str| match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().to_string(),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    };
    if let Some((host, after)) = address
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
    {
        let port = after.strip_prefix(':').and_then(|p| p.parse().ok());
        return (host_of(host), port.unwrap_or(DEFAULT_PORT));
    }
    match address.split_once(':') {
        Some((host, port)) if !port.contains(':') => {
            (host_of(host), port.parse().unwrap_or(DEFAULT_PORT))
        }
        _ => (host_of(address), DEFAULT_PORT),
    }
}

/// Whether two addresses name the same endpoint, however they are written.
pub fn same_address(a: &str, b: &str) -> bool {
    canonical(a) == canonical(b)
}

/// The first of `machines` (all in one cluster) with the same address or Node name as `machine`.
/// Machines that are being deleted count, because their node still exists.
pub fn clash<'m>(
    machines: impl IntoIterator<Item = &'m TalosMachine, IntoIter: Clone>,
    machine: &TalosMachine,
) -> Option<Clash> {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let mut others = machines
        .into_iter()
        .filter(|other| other.metadata.name.as_deref() != Some(name));
    let found = |other: &TalosMachine, field, value: &str| Clash {
        with: other.metadata.name.clone().unwrap_or_default(),
        field,
        value: value.to_owned(),
    };
    let address = &machine.spec.address;
    let endpoint = canonical(address);
    if let Some(other) = others
        .clone()
        .filter(|o| canonical(&o.spec.address) == endpoint)
        // Two machines that have exchanged addresses are corrected one after the other.
        .find(|o| !o.is_displaced_by(machine) && !machine.is_displaced_by(o))
    {
        return Some(found(other, "spec.address", address));
    }
    let node = machine.spec.node_name.as_deref()?;
    others
        .find(|o| node_of(o) == Some(node))
        .map(|other| found(other, "spec.nodeName", node))
}

/// The machine's Node name: from its spec, or else from its recorded identity.
fn node_of(machine: &TalosMachine) -> Option<&str> {
    let identity = machine.status.as_ref().and_then(|s| s.identity.as_ref());
    let recorded = || identity?.node_name.as_deref();
    machine.spec.node_name.as_deref().or_else(recorded)
}

/// How a machine was matched with the record of another TalosMachine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Same {
    /// By Talos node ID, Node or etcd member, which proves that it is the same machine.
    Machine,
    /// By hardware UUID only. It is the same machine, reinstalled, unless both respond at the same
    /// time: some firmware gives several boards the same UUID.
    Hardware,
}

/// A TalosMachine that has recorded a machine which another one also refers to.
#[derive(Clone, Copy, Debug)]
pub struct Record<'m> {
    /// The TalosMachine with the record.
    pub of: &'m TalosMachine,
    /// How the machine was matched.
    pub same: Same,
    /// Whether it recorded the machine first, or is older if neither saw the other's record.
    pub first: bool,
}

/// The TalosMachines in `others`, from any cluster, that have recorded the machine `seen`.
pub fn recorded_by<'m>(
    machine: &TalosMachine,
    seen: &MachineIdentity,
    others: impl IntoIterator<Item = &'m TalosMachine>,
) -> Vec<Record<'m>> {
    let own = machine.identity();
    let record = |other: &'m TalosMachine| {
        let theirs = other.status.as_ref()?.identity.as_ref()?;
        let same = |of: &fn(&MachineIdentity) -> &Option<String>| {
            of(seen).is_some() && of(seen) == of(theirs)
        };
        // An etcd member ID is derived from its addresses, so two sites may have the same one.
        let one_cluster = is_of_one_cluster(other, machine);
        let marks: [fn(&MachineIdentity) -> &Option<String>; 3] =
            [|i| &i.node_id, |i| &i.node_uid, |i| &i.etcd_member_id];
        let marks = &marks[..if one_cluster { 3 } else { 2 }];
        let mut alike = marks.iter().filter(|of| same(of)).peekable();
        if alike.peek().is_some() {
            let first = older(other, machine) || alike.any(|of| of(&own) != of(seen));
            return Some(Record {
                of: other,
                same: Same::Machine,
                first,
            });
        }
        // If this machine already recorded the UUID, it was distinguished from the other then.
        let hardware = seen.hardware_uuid.is_some() && seen.hardware_uuid == theirs.hardware_uuid;
        (hardware && own.hardware_uuid != seen.hardware_uuid).then_some(Record {
            of: other,
            same: Same::Hardware,
            first: true,
        })
    };
    others
        .into_iter()
        .filter(|other| other.metadata.uid != machine.metadata.uid)
        .filter_map(record)
        .collect()
}

/// Whether both name the same TalosCluster.
pub fn is_of_one_cluster(a: &TalosMachine, b: &TalosMachine) -> bool {
    a.metadata.namespace == b.metadata.namespace && a.spec.cluster_ref == b.spec.cluster_ref
}

/// Whether `a` was created before `b`. The UID breaks ties within one second.
pub fn older(a: &TalosMachine, b: &TalosMachine) -> bool {
    let created = |m: &TalosMachine| m.metadata.creation_timestamp.as_ref().map(|t| t.0);
    (created(a), &a.metadata.uid) < (created(b), &b.metadata.uid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{control_plane, time};

    fn recorded(name: &str, identity: MachineIdentity) -> TalosMachine {
        let mut machine = control_plane(name);
        machine.metadata.uid = Some(name.into());
        machine.metadata.creation_timestamp = Some(time());
        machine.status.get_or_insert_default().identity = Some(identity);
        machine
    }

    fn machine(hardware: &str, node: &str, uid: &str) -> MachineIdentity {
        let some = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        MachineIdentity {
            hardware_uuid: some(hardware),
            node_id: some(node),
            node_uid: some(uid),
            ..MachineIdentity::default()
        }
    }

    #[test]
    fn first_to_record_a_machine_owns_it() {
        let one = recorded("a", machine("U", "N", "K"));
        let by = |own: MachineIdentity, seen: MachineIdentity| {
            let found = recorded_by(&recorded("b", own), &seen, [&one]);
            found.iter().find(|r| r.first).map(|r| r.same)
        };
        let nothing = MachineIdentity::default;
        let the_same = Some(Same::Machine);
        assert_eq!(by(nothing(), machine("U", "N", "K")), the_same);
        // The same disk in another board, then another machine that claims the same Node.
        assert_eq!(by(nothing(), machine("V", "N", "")), the_same);
        assert_eq!(by(machine("V", "M", ""), machine("V", "M", "K")), the_same);
        assert_eq!(by(nothing(), machine("V", "M", "L")), None);
        // An etcd member ID identifies a machine only within its cluster.
        let member = |cluster: &str| {
            let of = |name| {
                let mut identity = machine("", name, "");
                identity.etcd_member_id = Some("8e9e05c52164694d".into());
                recorded(name, identity)
            };
            let mut other = of("c");
            other.spec.cluster_ref.name = cluster.into();
            let mut own = of("d");
            own.status = None;
            recorded_by(&own, &of("d").identity(), [&other]).len()
        };
        let same_cluster = one.spec.cluster_ref.name.as_str();
        assert_eq!((member(same_cluster), member("elsewhere")), (1, 0));
        // Two boards without a UUID do not match.
        assert_eq!(by(nothing(), machine("", "M", "")), None);
        // A reinstalled machine, or another one with the same UUID.
        assert_eq!(by(nothing(), machine("U", "M", "L")), Some(Same::Hardware));
        // Once distinguished, they stay separate machines.
        assert_eq!(by(machine("U", "M", "L"), machine("U", "M", "L")), None);
    }

    #[test]
    fn simultaneous_records_yield_exactly_one_owner() {
        let both = ["a", "b"].map(|name| recorded(name, machine("U", "N", "K")));
        let keeps = |own: &TalosMachine| !recorded_by(own, &own.identity(), &both)[0].first;
        assert_eq!([keeps(&both[0]), keeps(&both[1])], [true, false]);
    }

    #[test]
    fn equivalent_addresses_are_equal() {
        for (a, b, same) in [
            ("10.0.0.1", "10.0.0.1:50000", true),
            ("10.0.0.1", "10.0.0.1:50001", false),
            ("10.0.0.1", "10.0.0.10", false),
            ("fd00::1", "[FD00:0:0::1]:50000", true),
            ("[fd00::1]", "[fd00::1]:50001", false),
            ("::ffff:10.0.0.1", "10.0.0.1", true),
            ("CP-1.Example.org", "cp-1.example.org.", true),
            ("cp-1.example.org", "cp-1.example.com", false),
            ("", "x", false),
        ] {
            assert_eq!(same_address(a, b), same, "{a} and {b}");
        }
    }

    #[test]
    fn a_machine_does_not_clash_with_itself_but_with_one_being_deleted() {
        let mut one = control_plane("cp-1");
        let two = control_plane("cp-2");
        assert_eq!(clash(std::slice::from_ref(&one), &one), None);
        one.metadata.deletion_timestamp = Some(time());
        let clash = clash(&[one, two.clone()], &two).expect("they share an address");
        assert_eq!((clash.with.as_str(), clash.field), ("cp-1", "spec.address"));
        let message = clash.to_string();
        assert!(
            message.contains("192.0.2.1") && message.contains("cp-1"),
            "{message}"
        );
    }

    #[test]
    fn recorded_node_name_of_another_machine_clashes() {
        let mut one = control_plane("cp-1");
        let mut two = control_plane("cp-2");
        two.spec.address = "192.0.2.2".into();
        two.spec.node_name = Some("cp-1".into());
        let status = one.status.get_or_insert_default();
        status.identity.get_or_insert_default().node_name = Some("cp-1".into());
        let found = clash(std::slice::from_ref(&one), &two);
        assert_eq!(found.map(|c| c.field), Some("spec.nodeName"));
        // The spec takes precedence over the recorded name.
        one.spec.node_name = Some("renamed".into());
        assert_eq!(clash(&[one], &two), None);
    }

    #[test]
    fn node_names_clash_only_where_both_are_set() {
        let mut one = control_plane("cp-1");
        let mut two = control_plane("cp-2");
        two.spec.address = "192.0.2.2".into();
        assert_eq!(clash(std::slice::from_ref(&one), &two), None);
        two.spec.node_name = Some("n".into());
        assert_eq!(clash(std::slice::from_ref(&one), &two), None);
        one.spec.node_name = Some("n".into());
        assert_eq!(clash(&[one], &two).map(|c| c.field), Some("spec.nodeName"));
    }
}
