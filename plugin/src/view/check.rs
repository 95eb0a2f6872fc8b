//! Renders the result of `check` as text or Markdown.

use std::collections::BTreeSet;

use ichor_manifests::Severity;
use ichor_text::{abridged, count};
use serde::Serialize;

use crate::ui::format::escaped;
use crate::ui::markdown::{code, escape};

/// The most names and details in one line of text. JSON has all of them.
const LISTED: usize = 8;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The number of Ichor's objects in the input.
    pub objects: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Base>,
    pub findings: Vec<Finding>,
    /// What the merge would do.
    pub changes: Vec<Step>,
    pub not_checked: Vec<Unknown>,
    /// Whether `not_checked` has an effect on machines that `changes` lacks.
    pub incomplete: bool,
}

/// The revision that the cluster is assumed to run.
#[derive(Serialize)]
pub struct Base {
    pub reference: String,
    pub commit: String,
}

#[derive(Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub object: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<usize>,
    pub message: String,
    /// The command that the change needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// What a step does to its machines. The most disruptive sorts last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Effect {
    #[default]
    None,
    /// The change can interrupt the network or a service, and is reverted if it does.
    Trial,
    /// Services or static pods restart.
    Restart,
    /// The change takes effect after a reboot that a person requests.
    RebootRequired,
    Reboot,
    Wipe,
}

#[derive(Default, Serialize)]
pub struct Step {
    pub object: String,
    pub description: String,
    pub effect: Effect,
    pub machines: Vec<String>,
    /// The settings that change, without their values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
    /// When and why the step cannot be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub irreversible: Option<String>,
    /// The argument or kustomization with the object, if the input has several clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Tells apart the machines of different namespaces.
    #[serde(skip)]
    pub namespace: String,
}

#[derive(Serialize)]
pub struct Unknown {
    pub subject: String,
    pub objects: Vec<String>,
}

impl Effect {
    fn describe(self, machines: &str) -> String {
        match self {
            Self::None => format!("changes {machines} without a restart"),
            Self::Trial => format!("tries a change that can interrupt {machines}"),
            Self::Restart => format!("restarts services on {machines}"),
            Self::RebootRequired => format!("requires a manual reboot of {machines}"),
            Self::Reboot => format!("reboots {machines}"),
            Self::Wipe => format!("wipes {machines}"),
        }
    }
}

/// A line of a list, and the lines below it.
#[derive(Default)]
struct Item {
    text: String,
    details: Vec<String>,
    command: Option<String>,
}

impl Item {
    fn new(text: String) -> Self {
        Self {
            text,
            ..Self::default()
        }
    }
}

impl Finding {
    fn item(&self) -> Item {
        let line = self.line.map(|line| format!(":{line}")).unwrap_or_default();
        let place = self.file.as_ref().map(|file| format!("{file}{line}: "));
        let place = place.unwrap_or_default();
        let end = if self.command.is_some() { ":" } else { "" };
        let text = format!("{place}{}: {}{end}", self.object, self.message);
        Item {
            command: self.command.clone(),
            ..Item::new(text)
        }
    }
}

impl Step {
    fn item(&self) -> Item {
        let source = self.source.as_ref().map(|source| format!("{source}: "));
        let source = source.unwrap_or_default();
        let mut item = Item::new(format!("{source}{}: {}", self.object, self.description));
        if !self.machines.is_empty() {
            let effect = self.effect.describe(&count(self.machines.len(), "machine"));
            let names = abridged(&self.machines, LISTED);
            item.details.push(format!("This {effect}: {names}"));
        }
        if !self.settings.is_empty() {
            item.details
                .push(format!("Settings: {}", abridged(&self.settings, LISTED)));
        }
        if let Some(cause) = &self.irreversible {
            item.details.push(format!("Cannot be undone: {cause}"));
        }
        item
    }
}

impl Report {
    /// Adds `object` to the entry for `subject`, which many objects may share.
    pub fn not_checked(&mut self, object: Option<String>, subject: &str) {
        match self
            .not_checked
            .iter_mut()
            .find(|own| own.subject == subject)
        {
            Some(known) => known.objects.extend(object),
            None => self.not_checked.push(Unknown {
                subject: subject.to_owned(),
                objects: object.into_iter().collect(),
            }),
        }
    }

    /// Whether the change would be refused or blocked.
    pub fn fails(&self) -> bool {
        self.findings
            .iter()
            .any(|own| own.severity < Severity::Warning)
    }

    fn headline(&self) -> String {
        let objects = count(self.objects, "object");
        match self.findings.iter().map(|own| own.severity).min() {
            Some(Severity::Refused) => return "This change would be refused.".to_owned(),
            Some(Severity::Blocked) => return "This change would be blocked.".to_owned(),
            _ if self.from.is_none() => {
                return format!("Checked {objects}, and found nothing that would be refused.");
            }
            _ => {}
        }
        let effects = [
            Effect::Wipe,
            Effect::Reboot,
            Effect::RebootRequired,
            Effect::Restart,
            Effect::Trial,
        ];
        let effects = effects.into_iter().filter_map(|effect| {
            let steps = self.changes.iter().filter(|step| step.effect == effect);
            let machines = steps.flat_map(|step| {
                step.machines
                    .iter()
                    .map(|name| (&step.source, &step.namespace, name))
            });
            let machines = machines.collect::<BTreeSet<_>>().len();
            let bound = if self.incomplete { "at least " } else { "" };
            (machines > 0)
                .then(|| effect.describe(&format!("{bound}{}", count(machines, "machine"))))
        });
        let mut parts: Vec<_> = effects.collect();
        if self.changes.iter().any(|step| step.irreversible.is_some()) {
            parts.push("cannot be undone".to_owned());
        }
        if self.incomplete {
            parts.push("has effects that could not be checked".to_owned());
        }
        let result = match &parts[..] {
            [] if self.changes.is_empty() => format!("This merge changes none of the {objects}."),
            [] => "This merge restarts and reboots no machine.".to_owned(),
            [only] => format!("This merge {only}."),
            [first @ .., last] => format!("This merge {}, and {last}.", first.join(", ")),
        };
        match self.findings.len() {
            0 => result,
            warnings => format!("{result} It has {}.", count(warnings, "warning")),
        }
    }

    fn sections(&self) -> Vec<(String, Vec<Item>)> {
        let findings = |title: &str, severity| {
            let own = self.findings.iter().filter(|own| own.severity == severity);
            (title.to_owned(), own.map(Finding::item).collect::<Vec<_>>())
        };
        let base = self
            .from
            .iter()
            .filter(|_| !self.fails() || !self.changes.is_empty());
        let changes = base.map(|base| {
            let title = format!(
                "Changes, if the cluster runs {} ({})",
                base.reference, base.commit
            );
            let mut items: Vec<_> = self.changes.iter().map(Step::item).collect();
            items.extend(items.is_empty().then(|| Item::new("None".to_owned())));
            (title, items)
        });
        let unknown = self.not_checked.iter().map(|own| match &own.objects[..] {
            [] => Item::new(own.subject.clone()),
            objects => Item::new(format!("{}: {}", abridged(objects, 3), own.subject)),
        });
        let mut all = vec![
            findings("Refused", Severity::Refused),
            findings("Blocked", Severity::Blocked),
            findings("Warnings", Severity::Warning),
        ];
        all.extend(changes);
        all.push(("Not checked".to_owned(), unknown.collect()));
        all.retain(|(_, items)| !items.is_empty());
        all
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.headline()];
        for (title, items) in self.sections() {
            lines.extend([String::new(), format!("{title}:")]);
            for item in items {
                lines.push(format!("  {}", item.text));
                for detail in item.details.iter().chain(&item.command) {
                    lines.push(format!("    {detail}"));
                }
            }
        }
        escaped(lines)
    }

    /// Names and messages are escaped, because the author of a pull request chooses them.
    pub fn markdown(&self) -> String {
        let mut lines = vec![format!("## {}", self.headline())];
        for (title, items) in self.sections() {
            lines.push(format!("\n### {}\n", escape(&title)));
            for item in items {
                let command = item.command.map(|command| format!(" {}", code(&command)));
                let command = command.unwrap_or_default();
                lines.push(format!("- {}{command}", escape(&item.text)));
                for detail in &item.details {
                    lines.push(format!("  - {}", escape(detail)));
                }
            }
        }
        lines.join("\n") + "\n"
    }
}

/// The Markdown for input that cannot be checked.
pub fn failure_in_markdown(cause: &str) -> String {
    format!(
        "## This change could not be checked.\n\n- {}\n",
        escape(cause)
    )
}
