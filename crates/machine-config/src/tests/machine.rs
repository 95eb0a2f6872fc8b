//! A machine and an agent for tests: every trial succeeds, and every plan is sent.

use ichor_api::TalosMachine;
use ichor_api::config_record::{HeldChange, HeldReason};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use serde_json::{Value, json};

use super::patch;
use crate::config::Config;
use crate::{
    Context, Effect, Entry, ParsedPatch, Plan, PlanError, Seal, Trial, is_in_between, plan,
    secrets, wanted,
};

/// Reverses the text and prefixes the key's name.
pub struct Key(pub &'static str);

pub const KEY: Key = Key("first:");

impl Seal for Key {
    fn seal(&self, text: &str) -> String {
        self.0.chars().chain(text.chars().rev()).collect()
    }

    fn open(&self, sealed: &str) -> Option<String> {
        Some(sealed.strip_prefix(self.0)?.chars().rev().collect())
    }
}

pub fn object() -> TalosMachine {
    serde_json::from_value(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine", "metadata": {"name": "cp-1"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
    }))
    .unwrap()
}

pub fn inline(name: &str, text: &str) -> ParsedPatch {
    let mut said = patch(name, 0, text);
    said.patch.spec.target = serde_json::from_value(json!({"machines": ["cp-1"]})).unwrap();
    said.entries.as_ref().unwrap();
    said
}

pub fn adopting(name: &str, text: &str) -> ParsedPatch {
    let mut said = inline(name, text);
    said.patch.spec.adopt = true;
    said
}

pub fn allowing(mut said: ParsedPatch, path: &str) -> ParsedPatch {
    said.patch.spec.allow.push(path.to_owned());
    said
}

pub fn from_secret(name: &str, text: &str) -> ParsedPatch {
    ParsedPatch {
        entries: Ok(secrets(text, &crate::Consent::default(), &KEY).unwrap()),
        ..inline(name, "machine: {}")
    }
}

/// A document with `fields` in flow style.
pub fn document(kind: &str, fields: &str) -> String {
    format!("\n---\n{{apiVersion: v1alpha1, kind: {kind}, {fields}}}\n")
}

#[track_caller]
pub fn assert_equivalent(a: &str, b: &str) {
    assert!(
        Config::parse(a)
            .unwrap()
            .is_equivalent(&Config::parse(b).unwrap()),
        "{a}\n=====\n{b}"
    );
}

pub struct Machine {
    pub object: TalosMachine,
    pub version: &'static str,
    pub key: Option<Key>,
    pub manages_kubernetes: bool,
    pub active: String,
    pub text: String,
    pub record: Vec<ConfigurationEntry>,
    pub held: Vec<HeldChange>,
    pub released: Vec<Entry>,
    /// What the plans have asked of the Node.
    pub node: Vec<crate::NodeChanges>,
    pub surroundings: Option<crate::network::Surroundings>,
    pub data: Option<crate::data::Data>,
    boots: usize,
}

impl Machine {
    pub fn new(text: &str) -> Self {
        Self {
            object: object(),
            version: "v1.14.1",
            key: Some(KEY),
            manages_kubernetes: false,
            active: text.to_owned(),
            text: text.to_owned(),
            record: Vec::new(),
            held: Vec::new(),
            released: Vec::new(),
            node: Vec::new(),
            surroundings: None,
            data: None,
            boots: 0,
        }
    }

    pub fn plan(&mut self, patches: &[ParsedPatch]) -> Result<Plan, PlanError> {
        self.object
            .status
            .get_or_insert_default()
            .configuration
            .clone_from(&self.record);
        let context = Context {
            talos_version: Some(self.version),
            seal: self.key.as_ref().map(|key| key as &dyn Seal),
            manages_kubernetes: self.manages_kubernetes,
            surroundings: self.surroundings.as_ref(),
            data: self.data.as_ref(),
            ..Context::new(patches, &self.object)
        };
        plan(
            &context,
            &self.record,
            &wanted(patches, &self.object),
            &self.active,
            &self.text,
            &self.boots.to_string(),
        )
    }

    /// Plans until nothing changes. Returns the effects of the changes that were sent.
    pub fn apply(&mut self, patches: &[ParsedPatch]) -> Vec<Effect> {
        let mut sent = Vec::new();
        for _ in 0..20 {
            assert!(
                !is_in_between(&self.active, &self.text, &self.record),
                "{:?}",
                self.record
            );
            let plan = self.plan(patches).unwrap();
            let status = self.object.status.get_or_insert_default();
            if status.left_behind != plan.left_behind {
                status.left_behind = plan.left_behind;
                continue;
            }
            self.held = plan.held;
            self.node
                .extend((!plan.node.is_empty()).then_some(plan.node));
            self.released.extend(plan.released);
            if plan.text.is_none() && plan.entries == self.record {
                return sent;
            }
            self.record = plan.entries;
            let Some(text) = plan.text else { continue };
            // The agent plans again after it has written the record, and sends only an equal plan.
            let again = self.plan(patches).unwrap();
            assert_eq!(
                (again.text.as_ref(), again.effect),
                (Some(&text), plan.effect),
                "{:?}",
                self.record
            );
            sent.extend((plan.trial == Trial::None).then_some(plan.effect));
            if plan.effect != Effect::AtBoot {
                self.active.clone_from(&text);
            }
            if plan.effect != Effect::Tried {
                self.text = text;
            }
        }
        panic!("the plans do not converge: {:?}", self.record);
    }

    /// Records a trial that Talos has reverted.
    pub fn fail_trial(&mut self, patches: &[ParsedPatch]) {
        let plan = self.plan(patches).unwrap();
        assert_eq!(plan.effect, Effect::Tried);
        self.record = plan.entries;
        for own in self
            .record
            .iter_mut()
            .filter(|own| own.state == EntryState::Tried)
        {
            own.state = EntryState::Failed;
        }
    }

    pub fn boot(&mut self) {
        self.boots += 1;
        self.active.clone_from(&self.text);
    }

    /// Boots, and checks that nothing is left to send.
    pub fn reboot(&mut self, patches: &[ParsedPatch]) {
        self.boot();
        assert_eq!(self.apply(patches), []);
    }

    /// Changes the configuration as another tool would.
    pub fn edit(&mut self, from: &str, to: &str) {
        assert!(self.text.contains(from), "{}", self.text);
        self.text = self.text.replace(from, to);
        self.active.clone_from(&self.text);
    }

    pub fn get(&self, map: &str, key: &str) -> Value {
        Config::parse(&self.text)
            .unwrap()
            .get(&Entry::new(map, key))
            .unwrap_or_default()
    }

    pub fn states(&self) -> Vec<EntryState> {
        self.record.iter().map(|own| own.state).collect()
    }

    pub fn held(&self) -> Vec<HeldReason> {
        self.held.iter().map(|held| held.reason).collect()
    }

    pub fn status(&self) -> String {
        json!([self.record, self.held]).to_string()
    }

    /// Deletes all patches, and checks the resulting configuration.
    #[track_caller]
    pub fn assert_restores(&mut self, expected: &str) {
        self.apply(&[]);
        self.reboot(&[]);
        assert_equivalent(&self.text, expected);
        assert_eq!(self.record, []);
    }
}
