//! Says what Ichor cannot check in an upgrade to a version that it has not been tested with.

use std::collections::BTreeSet;

use ichor_api::machine::ConfigurationEntry;
use ichor_api::upgrade::Component;
use ichor_machine_config::shown;
use ichor_upgrade::compatibility::is_untested;
use ichor_upgrade::kubernetes::removed::knows_gates;
use ichor_upgrade::{Hop, Plan};

/// The last hop to an untested minor version of `component`.
pub fn hop(plan: &Plan, component: Component) -> Option<&Hop> {
    plan.hops.iter().rfind(|hop| {
        hop.component == component
            && hop.from.minor() < hop.to.minor()
            && is_untested(component, hop.to.minor())
    })
}

/// The subjects that are not checked. `patched` holds the values that patches set on the machines.
pub fn unchecked(plan: &Plan, patched: impl Iterator<Item = ConfigurationEntry>) -> Vec<String> {
    let talos = hop(plan, Component::Talos).map(|hop| {
        format!(
            "etcd's requirements and the removed settings, because Talos {} is untested. Read its release notes",
            hop.to.minor()
        )
    });
    let kubernetes = hop(plan, Component::Kubernetes).map(|hop| {
        let gates = if knows_gates(&hop.to) {
            String::new()
        } else {
            let used = Vec::from_iter(patched.flat_map(feature_gates).collect::<BTreeSet<_>>());
            let list = if used.is_empty() { "none".to_owned() } else { used.join(", ") };
            format!(" and the feature gates (in patches: {list})")
        };
        format!(
            "the removed APIs and flags{gates}, because Kubernetes {} is untested. Read its release notes",
            hop.to.minor()
        )
    });
    talos.into_iter().chain(kubernetes).collect()
}

/// The names of the feature gates that `entry` sets, unless its value is secret.
fn feature_gates(entry: ConfigurationEntry) -> Vec<String> {
    if entry.map.ends_with(".featureGates") {
        return vec![entry.key];
    }
    if entry.key != "feature-gates" {
        return Vec::new();
    }
    let value = shown(&entry.map, &entry.key, &entry.value);
    let words = value.split([',', ':', '"', ' ']);
    let names = words.filter_map(|word| Some(word.split_once('=')?.0.to_owned()));
    names.collect()
}
