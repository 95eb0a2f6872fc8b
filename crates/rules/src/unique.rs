//! Detects duplicate TalosMachines: the same address or Node name within a cluster, or the same
//! machine anywhere in the installation.

use std::net::IpAddr;

use ichor_api::TalosMachine;
use ichor_api::machine::MachineIdentity;

/// What two machines both claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clash {
    /// The other machine.
    pub with: String,
    /// The field: `spec.address` or `spec.nodeName`.
    pub field: &'static str,
    /// The value as this machine has it.
    pub value: String,
}

impl std::fmt::Display for Clash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} {:?} is already used by TalosMachine {} and must be unique in the cluster. Correct the value, or remove {} first if that machine no longer exists",
            self.field, self.value, self.with, self.with
        )
    }
}

/// The port of Talos' API where an address names none.
const DEFAULT_PORT: u16 = 50000;

/// One spelling of an address: host in lower case, IP addresses in their shortest form,
/// the port written. What is no address stays as it is.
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

/// The first machine of `machines` (all of one cluster) that claims the address or the
/// Node name of `machine` too. Machines being deleted count: their node is still there.
pub fn clash(machines: &[TalosMachine], machine: &TalosMachine) -> Option<Clash> {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let others = || {
        machines
            .iter()
            .filter(|other| other.metadata.name.as_deref() != Some(name))
    };
    let found = |other: &TalosMachine, field, value: &str| Clash {
        with: other.metadata.name.clone().unwrap_or_default(),
        field,
        value: value.to_owned(),
    };
    let address = &machine.spec.address;
    if let Some(other) = others().find(|o| same_address(&o.spec.address, address)) {
        return Some(found(other, "spec.address", address));
    }
    let node = machine.spec.node_name.as_deref()?;
    others()
        .find(|o| node_of(o).as_deref() == Some(node))
        .map(|other| found(other, "spec.nodeName", node))
}

/// The Node that a machine is: as its spec says, else as the agent has recorded it.
fn node_of(machine: &TalosMachine) -> Option<String> {
    machine
        .spec
        .node_name
        .clone()
        .or_else(|| machine.identity().node_name)
}

/// How the machine that another TalosMachine has recorded is known to be the one in question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Same {
    /// By its Talos node ID, its Node or its etcd member: it is the same one.
    Machine,
    /// By its hardware UUID alone. It is the same one, installed anew, unless both answer at
    /// the same time: firmware gives some boards one UUID.
    Hardware,
}

/// A TalosMachine that has a machine on record which another one names as well.
#[derive(Clone, Copy, Debug)]
pub struct Record<'m> {
    /// It.
    pub of: &'m TalosMachine,
    /// How that is known.
    pub same: Same,
    /// Whether it was the first, or is the older one where neither saw the other's record.
    pub first: bool,
}

/// The TalosMachines of `others`, whatever their cluster, that have the machine `seen` on record.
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
        // An etcd member's ID follows from its addresses: two sites may have the same.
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
        // Who has recorded it beside another was told apart from that one then.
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

/// Whether `a` was created before `b`; of two in one second one is taken for it.
pub fn older(a: &TalosMachine, b: &TalosMachine) -> bool {
    let age = |m: &TalosMachine| {
        let created = m.metadata.creation_timestamp.as_ref().map(|t| t.0);
        (created, m.metadata.uid.clone())
    };
    age(a) < age(b)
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
    fn whoever_recorded_a_machine_first_keeps_it() {
        let one = recorded("a", machine("U", "N", "K"));
        let by = |own: MachineIdentity, seen: MachineIdentity| {
            let found = recorded_by(&recorded("b", own), &seen, [&one]);
            found.iter().find(|r| r.first).map(|r| r.same)
        };
        let nothing = MachineIdentity::default;
        let the_same = Some(Same::Machine);
        assert_eq!(by(nothing(), machine("U", "N", "K")), the_same);
        // The disk in another board; and somebody else's machine that calls itself that Node.
        assert_eq!(by(nothing(), machine("V", "N", "")), the_same);
        assert_eq!(by(machine("V", "M", ""), machine("V", "M", "K")), the_same);
        assert_eq!(by(nothing(), machine("V", "M", "L")), None);
        // An etcd member is one machine's within its cluster.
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
        // Boards without a UUID are not alike by that.
        assert_eq!(by(nothing(), machine("", "M", "")), None);
        // A wiped machine that was installed anew, or another one with the same UUID.
        assert_eq!(by(nothing(), machine("U", "M", "L")), Some(Same::Hardware));
        // Once they were told apart they are two.
        assert_eq!(by(machine("U", "M", "L"), machine("U", "M", "L")), None);
    }

    #[test]
    fn of_two_that_recorded_a_machine_at_the_same_moment_exactly_one_keeps_it() {
        let both = ["a", "b"].map(|name| recorded(name, machine("U", "N", "K")));
        let keeps = |own: &TalosMachine| !recorded_by(own, &own.identity(), &both)[0].first;
        assert_eq!([keeps(&both[0]), keeps(&both[1])], [true, false]);
    }

    #[test]
    fn one_endpoint_has_many_spellings() {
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
    fn a_node_that_another_machine_was_recorded_as_is_not_to_be_had() {
        let mut one = control_plane("cp-1");
        let mut two = control_plane("cp-2");
        two.spec.address = "192.0.2.2".into();
        two.spec.node_name = Some("cp-1".into());
        let status = one.status.get_or_insert_default();
        status.identity.get_or_insert_default().node_name = Some("cp-1".into());
        let found = clash(std::slice::from_ref(&one), &two);
        assert_eq!(found.map(|c| c.field), Some("spec.nodeName"));
        // What its spec says now counts, whatever was recorded before.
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
