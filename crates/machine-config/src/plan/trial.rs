//! Handles a machine whose active configuration differs from the one that it boots with.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use serde_json::Value;

use super::{Context, Plan, PlanError, Trial, parse, write};
use crate::config::Config;
use crate::forms::Component;
use crate::record::slot::Store;
use crate::risk::{self, Effect};
use crate::wanted::is_still_wanted;
use crate::{Entry, Wanted};

/// The plan for a machine in a trial: keep the tried values if they are still wanted, or end it.
pub(super) fn conclude(
    store: &Store<'_>,
    recorded: &[ConfigurationEntry],
    wanted: &Wanted,
    active: &str,
    text: &str,
) -> Result<Option<Plan>, PlanError> {
    if active == text || !recorded.iter().any(ConfigurationEntry::is_open) {
        return Ok(None);
    }
    let running = parse(active)?;
    let mut plan = Plan {
        trial: Trial::Runs,
        arrived: true,
        ..Plan::recording(store.context, recorded.to_vec())
    };
    let mut changes = Vec::new();
    for own in plan
        .entries
        .iter_mut()
        .filter(|own| own.is_open() && own.previous.is_none())
    {
        let entry = Entry::of(own);
        let slot = store.slot(&entry, Some(own));
        let (runs, boots) = (slot.shortened(running.get(&entry)), slot.actual());
        if runs != boots && slot.fulfills(own, &runs) {
            plan.arrived &= own.state == EntryState::Tried;
            if !is_still_wanted(wanted, &entry, own) {
                plan.trial = Trial::Over;
            }
            let effect =
                risk::of_paths(&slot.differing(&runs, &boots), store.context.talos_version)
                    .with_unknown(crate::unknown::differ(&entry, runs.get(), boots.get()))
                    .class
                    .effect();
            own.state = EntryState::Sending;
            changes.push((entry, effect));
        }
    }
    if !changes.iter().any(|(_, effect)| *effect == Effect::Tried) {
        return Ok(None);
    }
    let mut values = staged(store.context, recorded, active)?;
    let mut order = Vec::new();
    if plan.trial == Trial::Runs {
        order = running.documents();
        changes.sort_by_key(|(entry, _)| running.find(&entry.map, &entry.key));
        for (entry, _) in &changes {
            values.push((entry.clone(), running.get(entry)));
        }
    }
    let text = write(store.config, text, values)?;
    plan.text = Some(super::order::arrange(text, &order)?);
    Ok(Some(plan))
}

/// The running values of the staged entries that Talos before 1.14 refuses to apply without a reboot.
pub(super) fn staged(
    context: &Context<'_>,
    recorded: &[ConfigurationEntry],
    active: &str,
) -> Result<Vec<(Entry, Option<Value>)>, PlanError> {
    let blocking = recorded.iter().filter(|own| {
        own.boot_id.is_some()
            && !own.is_document()
            && !risk::covers("cluster machine.kernel", &own.map)
    });
    let blocking: Vec<_> = blocking.map(Entry::of).collect();
    if blocking.is_empty() || !risk::is_before_1_14(context.talos_version) {
        return Ok(Vec::new());
    }
    let running = parse(active)?;
    Ok(blocking
        .iter()
        .map(|entry| (entry.clone(), running.get(entry)))
        .collect())
}

/// The boot configuration `text` in a form that Talos applies without a reboot. The next plan stages
/// the omitted changes again.
pub fn without_staged(
    context: &Context<'_>,
    recorded: &[ConfigurationEntry],
    active: &str,
    text: &str,
) -> Result<String, PlanError> {
    write(&parse(text)?, text, staged(context, recorded, active)?)
}

/// Whether another client has staged a change or is running a trial, so that the record does not
/// explain the difference between the two configurations.
pub fn is_in_between(active: &str, persistent: &str, recorded: &[ConfigurationEntry]) -> bool {
    let rest = |text| {
        let mut config = Config::parse(text)?;
        for own in recorded
            .iter()
            .filter(|own| own.boot_id.is_some() || own.is_open())
        {
            let entry = Entry::of(own);
            config.set(&entry, None);
            // The image moves together with the document.
            let component = Component::of(&entry).filter(|_| entry.is_document());
            if let Some(image) = component.and_then(Component::image_entry) {
                config.set(&image, None);
            }
        }
        Some(config)
    };
    active != persistent
        && !rest(active)
            .zip(rest(persistent))
            .is_some_and(|(active, persistent)| active.is_equivalent(&persistent))
}
