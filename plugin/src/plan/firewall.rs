//! Predicts the agent's firewall check from patches and TalosMachines. Rules that no patch has set,
//! and the addresses of Nodes, are unknown here.

use ichor_api::TalosMachine;
use ichor_machine_config::network::firewall::{Closure, Firewall};
use ichor_machine_config::network::{Host, Surroundings};
use ichor_machine_config::{ParsedPatch, Wanted, wanted};
use ichor_rules::membership::is_member;
use ichor_rules::unique::is_of_one_cluster;

use crate::client::resources::name_of;

/// Follows a predicted hold.
pub const LIMITS: &str = "The agent also considers the rules that the machine already has, and the addresses of the Nodes";

/// The services that `wanted` closes on `machine` without consent. `None` if a Secret hides a rule.
pub fn closures(
    machine: &TalosMachine,
    wanted: &Wanted,
    patches: &[ParsedPatch],
    all: &[TalosMachine],
) -> Option<Vec<Closure>> {
    let (before, after) = (
        Firewall::recorded(machine)?,
        Firewall::wanted(machine, wanted)?,
    );
    if before == after {
        return Some(Vec::new());
    }
    let mut closures = after.closures(&before, &Surroundings::of(machine, all));
    closures.retain(|closure| !closure.check.is_skipped(patches, machine));
    Some(closures)
}

/// A warning for each service that the patches close between the `new` machine and its cluster.
pub fn exclusions(
    new: &TalosMachine,
    patches: &[ParsedPatch],
    all: &[TalosMachine],
) -> Vec<String> {
    let members = all.iter().filter(|m| {
        is_member(m) && is_of_one_cluster(m, new) && m.metadata.name != new.metadata.name
    });
    let inbound = members.map(|member| {
        let mut around = Surroundings::of(member, []);
        around.peers.push(Host::of(new));
        (member, around)
    });
    let (mut warnings, mut seen) = (Vec::new(), Vec::new());
    for (machine, around) in inbound.chain([(new, Surroundings::of(new, all))]) {
        let rules = Firewall::wanted(machine, &wanted(patches, machine)).unwrap_or_default();
        for closure in rules.closures(&Firewall::default(), &around) {
            if !seen.contains(&closure) {
                warnings.push(format!("on {}, {closure}", name_of(&machine.metadata)));
                seen.push(closure);
            }
        }
    }
    warnings
}
