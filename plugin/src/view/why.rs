//! Renders `why`: the cause of each problem and the command that fixes it.

use std::collections::BTreeMap;

use ichor_api::restore::HeldWork;
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::{Finding, Group, Subject};
use ichor_text::abridged;
use serde::Serialize;

use crate::client::resources::name_of;
use crate::ui::format::{Format, escaped};

/// How many causes are shown in full when they share their advice.
const CAUSES: usize = 5;
/// How many equal findings are shown in full when each has its own command.
const EXAMPLES: usize = 3;

/// The findings to explain. Text merges those that have one cause, and a document lists each.
pub fn listed<'a>(all: Vec<Finding<'a>>, group: &Group<'a>, format: &Format) -> Vec<Finding<'a>> {
    match format.document {
        Some(_) => all,
        None => ichor_diagnosis::findings::merged(&all, group),
    }
}

/// One paragraph for each distinct piece of advice, after the causes that it addresses.
pub fn paragraphs(explained: &[(Finding<'_>, Advice)], format: &Format) -> Vec<Vec<String>> {
    let mut grouped: Vec<(&Advice, Vec<&Finding<'_>>)> = Vec::new();
    // Findings that differ only in their object's name. The first ones stand for the rest.
    let mut alike: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    let explained = explained.iter().filter(|(matter, advice)| {
        let (name, wait) = (matter.name.as_str(), &matter.wait);
        let shape = [&wait.message, &advice.text].map(|text| text.replace(name, ""));
        let names = alike.entry((wait.reason, shape)).or_default();
        let has_own_command = advice
            .command
            .iter()
            .any(|command| command.split(' ').any(|word| word == name));
        names.extend(has_own_command.then_some(name));
        !has_own_command || names.len() <= EXAMPLES
    });
    for (matter, advice) in explained {
        let is_same = |other: &Advice| {
            other == advice || (advice.command.is_some() && other.command == advice.command)
        };
        match grouped.iter_mut().find(|(other, _)| is_same(other)) {
            Some((_, matters)) => matters.push(matter),
            None => grouped.push((advice, vec![matter])),
        }
    }
    let paragraphs = grouped.into_iter().map(|(advice, matters)| {
        let causes = matters
            .iter()
            .take(CAUSES)
            .flat_map(|m| [m.headline(format.clock), m.cause()]);
        let mut lines: Vec<_> = causes.filter(|line| !line.is_empty()).collect();
        let others: Vec<_> = matters
            .iter()
            .skip(CAUSES)
            .map(|m| m.name.as_str())
            .collect();
        if !others.is_empty() {
            lines.push(format!("Also affected: {}", abridged(&others, 20)));
        }
        lines.extend(advice.clone().lines());
        escaped(lines)
    });
    let rest = alike
        .iter()
        .filter(|(_, names)| names.len() > EXAMPLES)
        .map(|((reason, _), names)| {
            escaped([format!(
                "The same finding ({reason}) and advice apply to {}.",
                abridged(&names[EXAMPLES..], 20)
            )])
        });
    paragraphs.chain(rest).collect()
}

/// The document that `-o json` and `-o yaml` print.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    /// Whether any item needs attention.
    pub needs_attention: bool,
    items: Vec<Item<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Item<'a> {
    namespace: &'a str,
    cluster: &'a str,
    #[serde(flatten)]
    finding: Finding<'a>,
    needs_attention: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<&'a [HeldWork]>,
    advice: Advice,
}

impl<'a> Report<'a> {
    /// Adds one item.
    pub fn add(&mut self, group: &Group<'a>, matter: Finding<'a>, advice: Advice) {
        let is_hold = matches!(matter.subject, Subject::Cluster) && matter.is_held(group);
        self.needs_attention |= matter.needs_action(group);
        self.items.push(Item {
            namespace: group.namespace,
            cluster: group.name,
            needs_attention: matter.needs_action(group),
            operation: match matter.subject {
                Subject::Operation(operation) => Some(name_of(&operation.metadata)),
                _ => None,
            },
            held: is_hold.then(|| group.held()),
            finding: matter,
            advice,
        });
    }
}
