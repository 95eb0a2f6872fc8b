//! Turns the collected patches into TalosConfigPatches and Secrets.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::{MachineRole, names};
use ichor_machine_config::patch_text::{PatchError, limits};
use ichor_machine_config::{Entries, Entry, ORDERED_KINDS, Sensitivity, patch, read, yaml};
use ichor_rules::credentials::Purpose;
use serde_json::{Value, json};

use crate::naming::{describe, slug};
use crate::problem::Problem;
use crate::project::{Project, ROLES, Scope, Source};
use crate::tree::identity;
use crate::{Layout, Options, credentials, placeholders};

/// The TalosMachine label that selects the members of an Omni machine set.
pub const MACHINE_SET: &str = "machine-set";
/// A selector must not be empty, so a patch for all machines selects those without this label.
const NO_SHARED_PATCH: &str = "no-shared-patch";
pub const KUBERNETES_IMAGES: &str =
    "to upgrade Kubernetes, set spec.kubernetes.version of the TalosCluster";
const FIREWALL_RULE: &str = "NetworkRuleConfig";
const FIREWALL_DEFAULT: &str = "NetworkDefaultActionConfig";

/// One TalosConfigPatch.
pub struct Imported {
    pub name: String,
    /// The file or field that the patch comes from.
    pub origin: String,
    pub scope: Scope,
    target: Value,
    pub priority: i32,
    pub text: String,
    pub is_secret: bool,
}

impl Imported {
    pub fn manifest(&self, cluster: &str) -> Value {
        let mut spec = json!({"clusterRef": {"name": cluster}, "target": self.target, "priority": self.priority, "adopt": true});
        if self.is_secret {
            spec["patchFrom"] = json!({"secretKeyRef": {"name": self.name, "key": "patch"}});
        } else {
            spec["patch"] = json!(self.text);
        }
        json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": self.name}, "spec": spec,
        })
    }

    pub fn secret(&self) -> Option<Value> {
        self.is_secret.then(|| json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": self.name, "labels": {names::CREDENTIALS: Purpose::Configuration.as_str()}},
            "stringData": {"patch": self.text},
        }))
    }
}

/// The target of a patch or an installer for all machines.
pub fn all_machines() -> Value {
    let requirement = json!({"key": NO_SHARED_PATCH, "operator": "DoesNotExist"});
    json!({"selector": {"matchExpressions": [requirement]}})
}

/// `machines` maps hosts to TalosMachines. On each machine, priorities rise from the first one.
pub fn build(
    project: &mut Project,
    machines: &BTreeMap<String, String>,
    options: &Options<'_>,
) -> Vec<Imported> {
    let sources = std::mem::take(&mut project.sources);
    let mut accepted: Vec<_> = sources
        .into_iter()
        .map(|source| {
            let entries = accept(project, &source, machines);
            (source, entries)
        })
        .collect();
    if options.layout == Layout::Directory {
        accepted = without_copies(accepted);
    }
    let mut all: Vec<Imported> = Vec::new();
    for (source, mut entries) in accepted {
        if project.may_lack_rules && entries.keys().any(|entry| entry.map == FIREWALL_DEFAULT) {
            project.omit(&source.origin, Problem::Firewall);
            entries.retain(|entry| entry.map != FIREWALL_DEFAULT);
        }
        let before = all.len();
        let parts = ROLES
            .into_iter()
            .filter(|role| source.scope.has_role(*role));
        let parts: Vec<_> = match (&source.scope, options.layout) {
            // Workers ignore the settings for control planes.
            (Scope::All, Layout::Directory) => vec![(Scope::Shared, MachineRole::ControlPlane)],
            (Scope::All, Layout::Stream) => parts.map(|role| (Scope::Role(role), role)).collect(),
            (Scope::Shared, _) => vec![(Scope::Shared, MachineRole::Worker)],
            (scope, _) => parts.map(|role| (scope.clone(), role)).collect(),
        };
        for (scope, role) in parts {
            let Some((target, suffix)) = target(project, &scope, role, machines) else {
                continue;
            };
            for (is_secret, text) in split(project, &source, &entries, role) {
                let earlier = all.iter().filter(|other| other.scope.overlaps(&scope));
                let priority = earlier
                    .map(|other| other.priority + 1)
                    .max()
                    .unwrap_or(options.priority);
                // Applying printed patches replaces those of earlier imports that have the same names.
                let is_exposed = options.layout == Layout::Stream && options.prefix.is_none();
                let digest = project.digests.get(&source.origin).filter(|_| is_exposed);
                let prefix = options.prefix.map(|prefix| format!("{prefix}-"));
                let taken = all.iter().map(|other| &other.name).chain(options.taken);
                let base = prefix.unwrap_or_default() + &name(&source, &suffix, is_secret);
                let base = digest.map_or(base.clone(), |digest| format!("{base}-{digest}"));
                let name = unique(&base, &taken.collect());
                all.push(Imported {
                    name,
                    origin: source.origin.clone(),
                    scope: scope.clone(),
                    target: target.clone(),
                    priority,
                    text,
                    is_secret,
                });
            }
        }
        if all.len() == before
            && !project
                .omitted
                .iter()
                .any(|line| line.starts_with(&source.origin))
        {
            project.leave_with(&source.origin, "no effect on any machine");
        }
    }
    all
}

/// Joins the uses of one source for several machines, where this keeps each machine's order.
fn without_copies(sources: Vec<(Source, Entries)>) -> Vec<(Source, Entries)> {
    let mut kept: Vec<(Source, Entries)> = Vec::new();
    for (source, entries) in sources {
        let mut passable = kept
            .iter_mut()
            .rev()
            .take_while(|(other, _)| !other.scope.overlaps(&source.scope));
        let joined = passable.find_map(|(other, earlier)| {
            let (role, scope) = match (&other.scope, &source.scope) {
                _ if other.origin != source.origin => return None,
                (Scope::Role(MachineRole::ControlPlane), Scope::Role(role)) => (*role, Scope::All),
                (Scope::Hosts(role, hosts), Scope::Hosts(same, more)) if role == same => {
                    (*role, Scope::Hosts(*role, [&hosts[..], more].concat()))
                }
                _ => return None,
            };
            (patch(earlier, role) == patch(&entries, role)).then_some((other, scope))
        });
        match joined {
            Some((other, scope)) => other.scope = scope,
            None => kept.push((source, entries)),
        }
    }
    kept
}

/// The entries of `source` that Ichor accepts. The others are reported.
fn accept(project: &mut Project, source: &Source, machines: &BTreeMap<String, String>) -> Entries {
    if let Scope::Hosts(_, hosts) = &source.scope
        && let Some(host) = hosts.iter().find(|host| !machines.contains_key(*host))
    {
        project.omit_whole(&source.origin, Problem::Unnamed(host.clone()));
        return Entries::default();
    }
    let documents = &source.content.documents;
    let (entries, refusals) = read(&yaml::render_all(documents))
        .unwrap_or_else(|error| (Entries::default(), vec![error]));
    for refusal in refusals {
        project.may_lack_rules |= documents.iter().any(|document| {
            identity(document).0 == FIREWALL_RULE || document.get("portSelector").is_some()
        });
        project.omit(&source.origin, refusal);
    }
    for image in entries.images() {
        project.leave_with(&image, KUBERNETES_IMAGES);
    }
    let entries = entries.without_images(None);
    let mut accepted = entries.clone();
    for entry in entries.keys() {
        let mut one = entries.clone();
        one.retain(|other| other == entry);
        let text = patch(&one, MachineRole::ControlPlane).unwrap_or_default();
        let parsed = yaml::parse(&text).unwrap_or_default();
        if !placeholders::check(project, source, &entry.title(), &parsed) {
            project.may_lack_rules |= entry.map == FIREWALL_RULE;
            accepted.retain(|other| other != entry);
        }
    }
    accepted
}

/// `spec.target`, and the end of the object's name.
fn target(
    project: &mut Project,
    scope: &Scope,
    role: MachineRole,
    machines: &BTreeMap<String, String>,
) -> Option<(Value, String)> {
    Some(match scope {
        Scope::All | Scope::Role(_) => (json!({"role": role}), role.as_str().to_owned()),
        Scope::Shared => (all_machines(), "all".to_owned()),
        Scope::Hosts(_, hosts) => {
            let names: BTreeSet<&String> =
                hosts.iter().filter_map(|host| machines.get(host)).collect();
            let more = if names.len() > 1 { "-and-others" } else { "" };
            (json!({"machines": names}), slug(names.first()?) + more)
        }
        Scope::MachineSet(set, _) => {
            project.warnings.insert(format!("before you apply the patches, give the TalosMachines of the machine set {set} the label {MACHINE_SET}={set}."));
            (
                json!({"selector": {"matchLabels": {MACHINE_SET: set}}}),
                slug(set),
            )
        }
    })
}

/// The public and the secret text of a patch for one role, each with whether it is secret.
fn split(
    project: &mut Project,
    source: &Source,
    entries: &Entries,
    role: MachineRole,
) -> Vec<(bool, String)> {
    let text_of = |keep: &dyn Fn(&Entry) -> bool| {
        let mut part = entries.clone();
        part.retain(keep);
        patch(&part, role)
    };
    let mut secret: BTreeSet<&Entry> = BTreeSet::new();
    for entry in entries.keys() {
        let text = text_of(&|other| other == entry).unwrap_or_default();
        let sensitivity = entries.sensitivity(entry);
        if source.content.was_encrypted
            || credentials::are_likely(&text, sensitivity, &project.variables)
        {
            secret.insert(entry);
        } else if sensitivity == Sensitivity::Possible && !text.is_empty() {
            project
                .plain_text
                .insert(credentials::describe(entry, &text));
        }
    }
    // Documents keep their order only within one patch.
    for kind in ORDERED_KINDS {
        if secret.iter().any(|entry| entry.map == kind) {
            secret.extend(entries.keys().filter(|entry| entry.map == kind));
        }
    }
    // A missing Secret must not leave the firewall without its rules.
    let has_secret_rule = secret.iter().any(|entry| entry.map == FIREWALL_RULE);
    let mut parts = Vec::new();
    for wanted in [false, true] {
        let keep = |entry: &Entry| {
            wanted == (secret.contains(entry) || (has_secret_rule && entry.map == FIREWALL_DEFAULT))
        };
        if let Some(text) = text_of(&keep) {
            // Without its aliases, a patch may be longer than its source.
            match limits::check(&text) {
                Ok(()) => parts.push((wanted, text)),
                Err(limit) => project.omit(&source.origin, PatchError::Exceeds(limit)),
            }
        }
    }
    parts
}

fn name(source: &Source, suffix: &str, is_secret: bool) -> String {
    let mut base = slug(&source.name);
    if base.is_empty() {
        base = describe(&source.content.documents);
    }
    if base != suffix && !base.ends_with(&format!("-{suffix}")) {
        base = format!("{base}-{suffix}");
    }
    if is_secret {
        base.push_str("-secret");
    }
    base
}

fn unique(base: &str, taken: &BTreeSet<&String>) -> String {
    let (mut name, mut number) = (base.to_owned(), 1);
    while taken.contains(&name) {
        number += 1;
        name = format!("{base}-{number}");
    }
    name
}
