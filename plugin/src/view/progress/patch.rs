//! Renders the rollout of a patch in the layout of the other rollouts.

use ichor_api::config_patch::PatchState;
use ichor_api::history::ChangeRecord;
use ichor_diagnosis::change::title;
use ichor_diagnosis::findings::{self, patch};
use ichor_diagnosis::{Group, State};
use ichor_text::{count, printable};

use super::{ROWS, bar, colour};
use crate::client::resources::name_of;
use crate::ui::format::{Format, add_paragraph};
use crate::ui::table::Table;

/// The frame for `change`, an edit or a deletion of a patch.
pub fn lines(
    change: &ChangeRecord,
    state: State,
    group: &Group<'_>,
    format: &Format,
) -> Vec<String> {
    let [done, total] = [change.done, change.total].map(|n| usize::try_from(n).unwrap_or(0));
    let percent = (done * 100)
        .checked_div(total)
        .unwrap_or(100 * usize::from(state == State::Done));
    let tally = format!("{done} of {} done", count(total, "machine"));
    let head = format!(
        "{}: {} {}",
        group.name,
        title(change),
        state.as_str().to_lowercase()
    );
    let headline = format.paint(colour(Some(state)), &head);
    let (mut table, mut log) = (Table::new(["MACHINE", "STATE", "DETAILS"]), Vec::new());
    let listed = group
        .patch(&change.name)
        .map(patch::machines)
        .unwrap_or_default();
    for machine in &group.machines {
        let name = name_of(&machine.metadata);
        let target = listed.iter().find(|target| target.name == name);
        if target.is_none() && change.machines.iter().all(|reached| reached != name) {
            continue;
        }
        let is_applied = target.map(|target| target.state == PatchState::Applied);
        let pending = findings::configuration(machine).filter(|_| is_applied != Some(true));
        let is_unsent = patch::pending(group.patches, &[machine]).contains(change.name.as_str());
        let (state, details) = match pending.or_else(|| findings::damage(machine)) {
            Some(finding) => (finding.state(group), finding.bare_cause()),
            None if is_unsent => (State::Waiting, "waiting for the agent".to_owned()),
            None => (State::Done, title(change) + " done"),
        };
        if state != State::Waiting || log.is_empty() {
            log.push(printable(&format!("{name}: {details}")).into_owned());
        }
        if total <= ROWS || !matches!(state, State::Done | State::Waiting) {
            table.row([name.to_owned(), state.as_str().to_owned(), details]);
        }
    }
    if format.is_log() {
        return [log, vec![format!("[{percent:3}%] {headline} ({tally})")]].concat();
    }
    let mut lines = vec![headline, format!("{}, {tally}", bar(percent))];
    if !table.is_empty() {
        add_paragraph(&mut lines, table.wrapping(format.width));
    }
    lines
}
