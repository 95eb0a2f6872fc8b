//! Derives a machine's stage from its configuration, and decides the next step. Does no I/O.

use ichor_yaml_edit::File;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::keys::{Keys, Pair, is_same};

/// The CAs in a machine's configuration. Machines in neighboring stages trust each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Stage {
    /// Only the previous CA.
    Previous,
    /// The previous CA issues certificates, and the new one is accepted.
    Accepting,
    /// The new CA issues certificates, and the previous one is accepted.
    Issuing,
    /// Only the new CA.
    New,
}

impl Stage {
    const ALL: [Self; 4] = [Self::Previous, Self::Accepting, Self::Issuing, Self::New];

    /// The values of `machine.ca` and `machine.acceptedCAs`.
    fn authorities(self, keys: &Keys) -> (&Pair, Option<&Pair>) {
        match self {
            Self::Previous => (&keys.previous, None),
            Self::Accepting => (&keys.previous, Some(&keys.new)),
            Self::Issuing => (&keys.new, Some(&keys.previous)),
            Self::New => (&keys.new, None),
        }
    }

    /// `None` if the configuration has any other CA.
    pub(super) fn of(settings: &Settings, keys: &Keys) -> Option<Self> {
        let others: Vec<_> = settings
            .accepted
            .iter()
            .flatten()
            .filter(|ca| !is_same(&ca.crt, &settings.ca.crt))
            .collect();
        Self::ALL.into_iter().find(|stage| {
            let (issuing, accepted) = stage.authorities(keys);
            is_same(&issuing.crt, &settings.ca.crt)
                && accepted.map_or(
                    others.is_empty(),
                    |ca| matches!(others[..], [only] if is_same(&only.crt, &ca.crt)),
                )
        })
    }

    /// `configuration` in this stage, with all other text unchanged. Workers never get the key.
    pub(super) fn apply(self, configuration: &str, keys: &Keys) -> Option<String> {
        let (issuing, accepted) = self.authorities(keys);
        let file = File::read(configuration)?;
        let document = file.find(None)?;
        // The list is replaced, so an item must not have a field of a newer Talos.
        let values = file.values();
        let items = values[document]["machine"]["acceptedCAs"].as_array();
        let fields = items.into_iter().flatten().filter_map(Value::as_object);
        if fields.flatten().any(|(key, _)| key != "crt") {
            return None;
        }
        let accepted: Value = accepted.iter().map(|ca| json!({"crt": ca.crt})).collect();
        let mut text = file.set_structure(document, &["machine", "acceptedCAs"], &accepted)?;
        let key = Settings::read(configuration)?
            .has_key()
            .then_some(("key", &issuing.key));
        for (field, value) in key.into_iter().chain([("crt", &issuing.crt)]) {
            text = File::read(&text)?.set(document, &["machine", "ca", field], &json!(value))?;
        }
        Some(text)
    }

    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Previous => "accepts only the previous CA",
            Self::Accepting => "uses the previous CA, and accepts both",
            Self::Issuing => "uses the new CA, and accepts both",
            Self::New => "accepts only the new CA",
        }
    }
}

/// The fields of `machine` that a rotation changes.
#[derive(Deserialize)]
pub(super) struct Settings {
    pub ca: Pair,
    #[serde(default, rename = "acceptedCAs")]
    accepted: Option<Vec<Pair>>,
}

impl Settings {
    pub(super) fn read(configuration: &str) -> Option<Self> {
        let file = File::read(configuration)?;
        Self::deserialize(&file.values()[file.find(None)?]["machine"]).ok()
    }

    pub(super) fn has_key(&self) -> bool {
        !self.ca.key.is_empty()
    }
}

/// The next step, with the index of its machine.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The machine's last change has not taken effect.
    Wait(usize),
    Apply(usize, Stage),
    Done,
}

/// Decides from each machine's stage, and whether a new connection has confirmed it.
///
/// Control planes must come first, because a worker fetches its certificate and its client CAs from
/// one of them. For that reason, a machine that has not had its turn cannot always be confirmed.
pub(super) fn decide(machines: &[(Stage, bool)], goal: Stage) -> Step {
    let distance = |stage: Stage| (stage as usize).abs_diff(goal as usize);
    let distances = || machines.iter().map(|(stage, _)| distance(*stage));
    let (nearest, farthest) = (distances().min(), distances().max());
    let turn = distances().position(|own| own > 0 && Some(own) == farthest);
    let unconfirmed = machines
        .iter()
        .position(|(stage, is_confirmed)| !is_confirmed && Some(distance(*stage)) == nearest);
    match (unconfirmed, turn) {
        // A revert is the way out of a stage that cannot be confirmed.
        (Some(index), _) if goal != Stage::Previous || nearest != farthest || turn.is_none() => {
            Step::Wait(index)
        }
        (_, Some(index)) => {
            let (from, to) = (machines[index].0 as usize, goal as usize);
            let next = if from < to { from + 1 } else { from - 1 };
            Step::Apply(index, Stage::ALL[next])
        }
        _ => Step::Done,
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::{Accepting, Issuing, New, Previous};
    use super::*;

    #[test]
    fn each_pass_ends_everywhere_before_the_next() {
        for (from, goal, passes) in [
            (Previous, New, &[Accepting, Issuing, New][..]),
            (Issuing, Previous, &[Accepting, Previous]),
        ] {
            let mut machines = [(from, true); 3];
            for (stage, index) in passes
                .iter()
                .flat_map(|stage| (0..3).map(move |index| (*stage, index)))
            {
                assert_eq!(decide(&machines, goal), Step::Apply(index, stage));
                machines[index] = (stage, false);
                if (goal, stage, index) != (Previous, Accepting, 2) {
                    assert_eq!(decide(&machines, goal), Step::Wait(index));
                }
                machines[index].1 = true;
            }
            assert_eq!(decide(&machines, goal), Step::Done);
        }
        assert_eq!(
            decide(&[(Issuing, false)], Previous),
            Step::Apply(0, Accepting)
        );
    }

    #[test]
    fn a_stage_changes_only_the_authorities() {
        let pair = |crt: &str, key: &str| Pair {
            crt: crt.to_owned(),
            key: key.to_owned(),
        };
        let mut keys = Keys::default();
        (keys.previous, keys.new) = (pair("b2xk", "oldkey"), pair("bmV3", "newkey"));
        let rest = "---\nkind: FutureConfig # unknown\nenabled: true\n";
        for key in ["oldkey", "\"\""] {
            let mut text =
                format!("machine:\n    ca:\n        crt: b2xk\n        key: {key}\n{rest}");
            for stage in [Accepting, Previous, Accepting, Issuing, New] {
                text = stage.apply(&text, &keys).unwrap();
                assert_eq!(
                    Stage::of(&Settings::read(&text).unwrap(), &keys),
                    Some(stage)
                );
                assert!(text.ends_with(rest), "{text}");
                assert_eq!(text.contains("newkey"), key == "oldkey" && stage >= Issuing);
            }
        }
        let extended = "machine:\n  ca: {crt: b2xk}\n  acceptedCAs: [{crt: b2xk, futureKey: x}]\n";
        assert_eq!(Accepting.apply(extended, &keys), None);
        for foreign in [
            "{ca: {crt: eHl6}}",
            "{ca: {crt: b2xk}, acceptedCAs: [{crt: bmV3}, {crt: eHl6}]}",
        ] {
            assert_eq!(
                Stage::of(
                    &Settings::read(&format!("machine: {foreign}")).unwrap(),
                    &keys
                ),
                None
            );
        }
    }
}
