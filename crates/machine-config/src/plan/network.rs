//! Holds the firewall and link changes that would pass a trial, and still break new connections.

use ichor_rollout::stored::undoes;
use serde_json::Value;

use super::holds::Held;
use super::step::Step;
use super::{Context, Steps};
use crate::Entry;
use crate::config::Config;
use crate::forms::carry_images;
use crate::network::firewall::{self, Closure, Firewall};
use crate::network::{Check, Host, identity, mtu};
use crate::record::slot::Store;

/// `config` with the `value` of each step that changes its entry.
fn with(config: &Config, steps: &Steps<'_>, value: fn(&Step) -> Option<Value>) -> Config {
    let changing = steps.iter().filter(|(_, step)| step.change.is_some());
    let (documents, fields): (Vec<_>, Vec<_>) =
        changing.partition(|(entry, _)| entry.is_document());
    let mut new = config.clone();
    for (entry, step) in fields.into_iter().chain(documents) {
        new.set(entry, value(step));
    }
    carry_images(config, &mut new);
    new
}

/// `config` after all `steps`.
pub(super) fn changed(config: &Config, steps: &Steps<'_>) -> Config {
    with(config, steps, |step| step.change.as_ref()?.1.clone())
}

/// The entries that would give the machine an address or a host name of another machine.
pub(super) fn identity_holds<'e>(store: &Store<'_>, steps: &Steps<'e>) -> Vec<(&'e Entry, Held)> {
    let (context, config) = (store.context, store.config);
    let changing = steps
        .iter()
        .filter(|(_, step)| step.change.is_some() && !step.is_return);
    if !changing
        .clone()
        .any(|(entry, _)| identity::is_part(&entry.map))
    {
        return Vec::new();
    }
    let mut host = Host::of(context.machine);
    let links = context.surroundings.iter().flat_map(|around| &around.links);
    host.addresses
        .extend(links.flat_map(|link| &link.addresses));
    let mut new = &identity::of(&changed(config, steps)) - &identity::of(config);
    new.retain(|identity| !identity.is_of(&host));
    let (subject, others) = (
        (context.patches, context.machine),
        context.others.iter().copied(),
    );
    let Some(shared) = identity::shared(&new, subject, others, context.seal) else {
        return Vec::new();
    };
    let held = changing.filter(|(entry, _)| shared.identity.is_set_by(&entry.map));
    held.map(|(entry, _)| (*entry, Held::Shared(shared.clone())))
        .collect()
}

/// The services that `steps` close to peers without consent.
pub(super) fn closures(context: &Context<'_>, config: &Config, steps: &Steps<'_>) -> Vec<Closure> {
    let Some(around) = context.surroundings else {
        return Vec::new();
    };
    let mut all = Firewall::of(&changed(config, steps)).closures(&Firewall::of(config), around);
    all.retain(|closure| !closure.check.is_skipped(context.patches, context.machine));
    all
}

/// The entries to hold. The rules of a firewall, and the links of a machine, are valid only together.
pub(super) fn holds<'e>(store: &Store<'_>, steps: &Steps<'e>) -> Vec<(&'e Entry, Held)> {
    let (context, config) = (store.context, store.config);
    let (machine, Some(around)) = (context.machine, context.surroundings) else {
        return Vec::new();
    };
    let group = |is_part: fn(&str) -> bool| {
        let changing = steps.iter();
        let changing =
            changing.filter(move |(entry, step)| step.change.is_some() && is_part(&entry.map));
        let mut new = changing.clone().filter(|(_, step)| !step.is_return);
        // An edit of a suspected setting can be another mistake, unlike its removal.
        let is_undo = new.all(|(entry, step)| {
            step.record.iter().all(|new| new.patch.is_empty()) && undoes(machine, [entry.title()])
        });
        changing.filter(move |_| !is_undo).map(|(entry, _)| *entry)
    };
    let mut held = Vec::new();
    if let Some(cause) = firewall::refusal(&closures(context, config, steps)) {
        held.extend(group(firewall::is_part).map(|entry| (entry, Held::Firewall(cause.clone()))));
    }
    let unpatched = with(config, steps, |step| step.original.clone());
    if mtu::is_raised(&changed(config, steps), [config, &unpatched], around)
        && !Check::Mtu.is_skipped(context.patches, machine)
    {
        held.extend(group(mtu::is_part).map(|entry| (entry, Held::Mtu)));
    }
    held
}
