//! Maps etcd members to their TalosMachines.

use std::collections::BTreeMap;

use ichor_api::TalosMachine;
use ichor_api::machine::MachineIdentity;
use ichor_api::names::{ETCD_MEMBER_ID, format_etcd_id, parse_etcd_id};
use itertools::Itertools as _;

use crate::count::counts_as_approved;
use crate::etcd::{ListedMember, NodeReport};

/// The member ID that was assigned by annotation, unless the machine has since rejoined with
/// another ID.
pub fn assigned_member_id(machine: &TalosMachine) -> Option<u64> {
    let assigned = machine.annotation(ETCD_MEMBER_ID).and_then(parse_etcd_id)?;
    let superseded = machine.identity().superseded_member_id;
    (superseded.as_deref().and_then(parse_etcd_id) != Some(assigned)).then_some(assigned)
}

/// The member ID of a machine: assigned by annotation, else recorded.
pub fn member_id_of(machine: &TalosMachine) -> Option<u64> {
    assigned_member_id(machine).or_else(|| parse_etcd_id(&machine.identity().etcd_member_id?))
}

/// The member ID that the agent itself has recorded, if `spec.replaceMember` names that ID.
pub fn replaced_member_id(machine: &TalosMachine) -> Option<u64> {
    let named = machine.spec.replace_member.as_ref()?;
    parse_etcd_id(named).filter(|_| machine.identity().etcd_member_id.as_ref() == Some(named))
}

/// A member that several machines claim. It has no owner until an administrator resolves the
/// conflict, so that its health is never read from the wrong machine.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{} (claimed by {})", format_etcd_id(*member_id), claimed_by.join(" and "))]
pub struct Contested {
    /// The member.
    pub member_id: u64,
    /// Names of the machines.
    pub claimed_by: Vec<String>,
}

/// The machine of each member, by its recorded or assigned ID, and the members that several claim.
pub fn owners_on_record(machines: &[TalosMachine]) -> (BTreeMap<u64, String>, Vec<Contested>) {
    let mut claims: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for machine in machines {
        if let Some(id) = member_id_of(machine) {
            claims.entry(id).or_default().push(name_of(machine));
        }
    }
    let mut owners = BTreeMap::new();
    let mut contested = Vec::new();
    for (member_id, claimed_by) in claims {
        if let [owner] = &claimed_by[..] {
            owners.insert(member_id, owner.clone());
        } else {
            contested.push(Contested {
                member_id,
                claimed_by,
            });
        }
    }
    (owners, contested)
}

/// Adds the owners of joining members. An unrecorded member belongs to the one approved control
/// plane without a listed member whose etcd reports that ID, or at whose address it listens.
/// Machines being removed are excluded: a member that they rejoin as is about to be removed, and no
/// other voter may be removed meanwhile.
pub fn add_joining(
    owners: &mut BTreeMap<u64, String>,
    list: &[ListedMember],
    machines: &[TalosMachine],
    reports: &BTreeMap<String, Result<NodeReport, impl ToString>>,
) {
    let newcomers: Vec<&TalosMachine> = machines
        .iter()
        .filter(|m| counts_as_approved(m) && !m.is_being_deleted())
        .filter(|m| member_id_of(m).is_none_or(|id| list.iter().all(|member| member.id != id)))
        .collect();
    for member in list {
        if machines.iter().any(|m| member_id_of(m) == Some(member.id)) {
            continue;
        }
        let its_own = newcomers.iter().filter(|m| {
            let report = reports.get(&name_of(m));
            report.is_some_and(|r| r.as_ref().is_ok_and(|r| r.member_id == member.id))
                || listens_at(member, m)
                || has_recorded_address(member, &m.identity())
        });
        if let Ok(owner) = its_own.exactly_one() {
            owners.insert(member.id, name_of(owner));
        }
    }
}

/// Whether `member` listens at the machine's address.
pub fn listens_at(member: &ListedMember, machine: &TalosMachine) -> bool {
    let address = host(&machine.spec.address);
    member.peer_urls.iter().any(|url| host(url) == address)
}

/// Whether `member` has a machine's recorded member name or one of its recorded peer addresses.
/// Unlike [`listens_at`], this also works if etcd and the Talos API use different networks.
pub fn matches_identity(member: &ListedMember, identity: &MachineIdentity) -> bool {
    (member.started() && identity.etcd_member_name.as_ref() == Some(&member.name))
        || has_recorded_address(member, identity)
}

fn has_recorded_address(member: &ListedMember, identity: &MachineIdentity) -> bool {
    let mut urls = member.peer_urls.iter();
    urls.any(|url| identity.etcd_peer_urls.contains(url))
}

/// Whether `list` has a new member of `machine`. `taken` are the member IDs of the other machines,
/// which may have reused its name or address.
pub fn is_rejoining(list: &[ListedMember], machine: &TalosMachine, taken: &[u64]) -> bool {
    let mut unowned = list.iter().filter(|member| !taken.contains(&member.id));
    unowned
        .any(|member| listens_at(member, machine) || matches_identity(member, &machine.identity()))
}

/// The host of `[scheme://]host[:port]`.
pub fn host(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    match (address.strip_prefix('['), address.split_once(':')) {
        (Some(bracketed), _) => bracketed.split(']').next().unwrap_or(bracketed),
        (None, Some((host, port))) if !port.contains(':') => host,
        _ => address,
    }
}

pub(crate) fn name_of(machine: &TalosMachine) -> String {
    machine.metadata.name.clone().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn machine(name: &str, recorded: Option<&str>, assigned: Option<&str>) -> TalosMachine {
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {"name": name, "annotations": assigned.map(|id| json!({ETCD_MEMBER_ID: id}))},
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "approved": true,
                "address": format!("192.0.2.1{}:50000", &name[3..])},
            "status": {"identity": {"etcdMemberID": recorded}},
        }))
        .unwrap()
    }

    fn member(id: u64, host: &str) -> ListedMember {
        ListedMember {
            id,
            name: String::new(),
            peer_urls: vec![format!("https://{host}:2380")],
            learner: true,
        }
    }

    const ONE: &str = "0000000000000001";
    const TWO: &str = "0000000000000002";

    #[test]
    fn contested_member_has_no_owner() {
        let machines = [
            machine("cp-1", Some(ONE), None),
            machine("cp-2", Some(TWO), None),
            machine("cp-9", Some("0000000000000009"), Some(TWO)),
        ];
        let (mut owners, contested) = owners_on_record(&machines);
        assert_eq!(owners, BTreeMap::from([(1, "cp-1".to_owned())]));
        assert_eq!(
            contested[0].to_string(),
            format!("{TWO} (claimed by cp-2 and cp-9)")
        );
        // A matching address does not resolve the conflict.
        let list = [member(1, "192.0.2.11"), member(2, "192.0.2.12")];
        add_joining(
            &mut owners,
            &list,
            &machines,
            &BTreeMap::<_, Result<_, String>>::new(),
        );
        assert_eq!(owners.len(), 1);
    }

    #[test]
    fn assigned_id_applies_until_the_machine_rejoins_with_another() {
        let mut joined_again = machine("cp-1", Some(TWO), Some(ONE));
        assert_eq!(member_id_of(&joined_again), Some(1));
        let identity = joined_again.status.get_or_insert_default();
        let identity = identity.identity.get_or_insert_default();
        identity.superseded_member_id = Some(ONE.to_owned());
        assert_eq!(member_id_of(&joined_again), Some(2));
        // A new assignment takes precedence again.
        let annotations = joined_again.metadata.annotations.get_or_insert_default();
        annotations.insert(ETCD_MEMBER_ID.to_owned(), "0000000000000003".to_owned());
        assert_eq!(member_id_of(&joined_again), Some(3));
    }

    #[test]
    fn joining_member_is_matched_by_address_or_reported_id() {
        let mut machines = [
            machine("cp-1", Some(ONE), None),
            machine("cp-2", None, None),
            machine("cp-3", None, None),
        ];
        let report = NodeReport {
            member_id: 8,
            ..NodeReport::default()
        };
        let reports = BTreeMap::from([("cp-3".to_owned(), Ok::<_, String>(report))]);
        let list = [
            member(1, "192.0.2.11"),
            member(7, "192.0.2.12"),
            // It listens at an address that no TalosMachine names.
            member(8, "198.51.100.3"),
            member(9, "192.0.2.1"),
        ];
        let owners = |machines: &[TalosMachine]| {
            let (mut owners, _) = owners_on_record(machines);
            add_joining(&mut owners, &list, machines, &reports);
            owners.into_iter().collect::<Vec<_>>()
        };
        let owned = |id, name: &str| (id, name.to_owned());
        assert_eq!(
            owners(&machines),
            [owned(1, "cp-1"), owned(7, "cp-2"), owned(8, "cp-3")]
        );
        machines[1].spec.approved = false;
        assert_eq!(owners(&machines), [owned(1, "cp-1"), owned(8, "cp-3")]);
        machines[2].metadata.deletion_timestamp = Some(crate::testing::time());
        assert_eq!(owners(&machines), [owned(1, "cp-1")]);
    }

    #[test]
    fn another_machines_member_at_a_recorded_address_is_not_a_rejoin() {
        let list = [member(2, "198.51.100.1")];
        let mut former = machine("cp-1", Some(ONE), None);
        assert!(!is_rejoining(&list, &former, &[]));
        let identity = former
            .status
            .get_or_insert_default()
            .identity
            .get_or_insert_default();
        identity.etcd_peer_urls.clone_from(&list[0].peer_urls);
        assert!(is_rejoining(&list, &former, &[]));
        assert!(!is_rejoining(&list, &former, &[2]));
    }

    #[test]
    fn host_strips_scheme_and_port() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1"),
            ("10.0.0.1:50000", "10.0.0.1"),
            ("https://10.0.0.1:2380", "10.0.0.1"),
            ("https://[fd00::1]:2380", "fd00::1"),
            ("fd00::1", "fd00::1"),
            ("cp-1.example.com:50000", "cp-1.example.com"),
        ] {
            assert_eq!(host(text), expected);
        }
    }
}
