//! Checks every order in which a patch can reach its machines, while several are unconfirmed at once.

use std::collections::HashSet;

use ichor_rollout::Machine;
use ichor_rollout::queue::{Failure, Open, Peer};

const CONTROL_PLANES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Host {
    Waiting,
    /// It has another patch that is not confirmed yet.
    Busy,
    Unconfirmed,
    Applied,
    Unhealthy,
    Rejected,
}

type Hosts = [Host; CONTROL_PLANES + 7];

fn may_start(hosts: &Hosts, at: usize) -> bool {
    let machine = |at| Machine {
        control_plane: at < CONTROL_PLANES,
        node_ready: Some(true),
        ..Machine::default()
    };
    let others = || (0..hosts.len()).filter(|&other| other != at);
    let peers = others().map(|other| Peer {
        machine: machine(other),
        open: match hosts[other] {
            Host::Busy => Open::Unrelated,
            Host::Unconfirmed | Host::Unhealthy => Open::Edited,
            Host::Waiting | Host::Applied | Host::Rejected => Open::None,
        },
        failure: (hosts[other] == Host::Unhealthy).then_some(Failure::Unhealthy),
        rejects_edits: hosts[other] == Host::Rejected,
        edits: Vec::new(),
    });
    let witnesses =
        others().map(|other| (machine(other), move |(): &()| hosts[other] == Host::Applied));
    let is_canary = || machine(at).is_canary(vec![((), None)], witnesses);
    machine(at)
        .ahead(&peers.collect::<Vec<_>>(), false, is_canary)
        .is_none()
}

#[test]
fn every_order_has_a_canary_for_each_role_and_stops_at_a_failure() {
    let count = |hosts: &[Host], state| hosts.iter().filter(|host| **host == state).count();
    let (mut open, mut visited) = (vec![[Host::Waiting; CONTROL_PLANES + 7]], HashSet::new());
    while let Some(hosts) = open.pop() {
        let (control_planes, workers) = hosts.split_at(CONTROL_PLANES);
        let has_failed = hosts.contains(&Host::Unhealthy) || hosts.contains(&Host::Rejected);
        let unconfirmed = count(&hosts, Host::Unconfirmed);
        for at in 0..hosts.len() {
            let next: &[Host] = match hosts[at] {
                Host::Waiting if may_start(&hosts, at) => {
                    assert!(!has_failed, "{hosts:?}");
                    if at < CONTROL_PLANES {
                        assert_eq!(
                            unconfirmed + count(control_planes, Host::Busy),
                            0,
                            "{hosts:?}"
                        );
                    } else {
                        assert!(
                            unconfirmed == 0 || workers.contains(&Host::Applied),
                            "{hosts:?}"
                        );
                    }
                    &[Host::Busy, Host::Unconfirmed, Host::Rejected]
                }
                Host::Waiting => {
                    let is_busy = at < CONTROL_PLANES && control_planes.contains(&Host::Busy);
                    assert!(has_failed || unconfirmed > 0 || is_busy, "{hosts:?}");
                    &[Host::Busy]
                }
                Host::Busy | Host::Rejected => &[Host::Waiting],
                Host::Unconfirmed | Host::Unhealthy => &[Host::Applied, Host::Unhealthy],
                Host::Applied => &[],
            };
            for &state in next {
                let mut hosts = hosts;
                hosts[at] = state;
                // The machines of a role are alike.
                hosts[..CONTROL_PLANES].sort();
                hosts[CONTROL_PLANES..].sort();
                open.extend(visited.insert(hosts).then_some(hosts));
            }
        }
    }
    assert_eq!(
        visited
            .iter()
            .map(|hosts| count(hosts, Host::Unconfirmed))
            .max(),
        Some(5)
    );
    assert!(visited.contains(&[Host::Applied; CONTROL_PLANES + 7]));
}
