//! Holds the firewall and link changes that would pass a trial, and still break new connections.

use ichor_rollout::stored::undoes;
use serde_json::Value;

use super::holds::Held;
use super::step::Step;
use super::{Context, Steps};
use crate::Entry;
use crate::config::Config;
use crate::network::firewall::{self, Closure, Firewall};
use crate::network::{Check, mtu};

/// `config` with the `value` of each step that changes its entry.
fn with(config: &Config, steps: &Steps<'_>, value: fn(&Step) -> Option<Value>) -> Config {
    let mut new = config.clone();
    for (entry, step) in steps.iter().filter(|(_, step)| step.change.is_some()) {
        new.set(entry, value(step));
    }
    new
}

fn target(step: &Step) -> Option<Value> {
    step.change.as_ref()?.1.clone()
}

/// The services that `steps` close to peers without consent.
pub(super) fn closures(context: &Context<'_>, config: &Config, steps: &Steps<'_>) -> Vec<Closure> {
    let Some(around) = context.surroundings else {
        return Vec::new();
    };
    let mut all =
        Firewall::of(&with(config, steps, target)).closures(&Firewall::of(config), around);
    all.retain(|closure| !closure.check.is_skipped(context.patches, context.machine));
    all
}

/// The entries to hold. The rules of a firewall, and the links of a machine, are valid only together.
pub(super) fn holds<'e>(
    context: &Context<'_>,
    config: &Config,
    steps: &Steps<'e>,
) -> Vec<(&'e Entry, Held)> {
    let (machine, Some(around)) = (context.machine, context.surroundings) else {
        return Vec::new();
    };
    let group = |is_part: fn(&str) -> bool| {
        let changing = steps.iter();
        let changing =
            changing.filter(move |(entry, step)| step.change.is_some() && is_part(&entry.map));
        let mut new = changing.clone().filter(|(_, step)| !step.is_return);
        let is_undo = new.all(|(entry, _)| undoes(machine, [entry.title()]));
        changing.filter(move |_| !is_undo).map(|(entry, _)| *entry)
    };
    let mut held = Vec::new();
    if let Some(cause) = firewall::refusal(&closures(context, config, steps)) {
        held.extend(group(firewall::is_part).map(|entry| (entry, Held::Firewall(cause.clone()))));
    }
    let unpatched = with(config, steps, |step| step.original.clone());
    if mtu::is_raised(&with(config, steps, target), [config, &unpatched], around)
        && !Check::Mtu.is_skipped(context.patches, machine)
    {
        held.extend(group(mtu::is_part).map(|entry| (entry, Held::Mtu)));
    }
    held
}
