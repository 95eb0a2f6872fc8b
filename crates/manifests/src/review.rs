//! Reviews the manifests of one revision, alone or as a change to an earlier one.

use std::collections::BTreeMap;

use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_api::operation::{RESET_REFUSAL, RESTORE_REFUSAL};
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_k8s::json::text;
use ichor_machine_config::schema::suggest;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::definition::{Definition, KINDS};
use crate::finding::{Finding, Key, Problem, Severity, child};
use crate::policy::Policy;
use crate::{InvalidRules, rules};

const RESTORE: &str = "/spec/etcdRestore";

/// Decoded objects, with their defaults and namespace.
#[derive(Debug, Default)]
pub struct Objects {
    /// The TalosClusters.
    pub clusters: BTreeMap<Key, TalosCluster>,
    /// The TalosMachines.
    pub machines: BTreeMap<Key, TalosMachine>,
    /// The TalosConfigPatches.
    pub patches: BTreeMap<Key, TalosConfigPatch>,
}

impl Objects {
    /// Returns whether `object` could be decoded.
    fn insert(&mut self, object: &Value) -> bool {
        fn decode<T: DeserializeOwned>(all: &mut BTreeMap<Key, T>, object: &Value) -> bool {
            T::deserialize(object)
                .map(|own| all.insert(Key::of(object), own))
                .is_ok()
        }
        match text(object, "/kind") {
            "TalosCluster" => decode(&mut self.clusters, object),
            "TalosMachine" => decode(&mut self.machines, object),
            "TalosConfigPatch" => decode(&mut self.patches, object),
            _ => true,
        }
    }

    fn remove(&mut self, key: &Key) {
        self.clusters.remove(key);
        self.machines.remove(key);
        self.patches.remove(key);
    }
}

/// An object that the later revision creates, edits or deletes.
#[derive(Debug)]
pub struct Change {
    /// The object.
    pub key: Key,
    /// The earlier manifest, with its defaults. Absent if the object is new, or was invalid.
    pub old: Option<Value>,
    /// The later manifest. Absent if the object is deleted.
    pub new: Option<Value>,
    /// Both manifests of an edited object, without their defaults.
    pub written: Option<[Value; 2]>,
}

/// The result of [`review`].
#[derive(Debug, Default)]
pub struct Review {
    /// What is refused, doubtful or unknown.
    pub findings: Vec<Finding>,
    /// The valid objects of the earlier revision.
    pub before: Objects,
    /// The objects after the sync. One that is refused or unknown keeps its earlier state.
    pub after: Objects,
    /// The accepted changes, and all deletions.
    pub changes: Vec<Change>,
    /// The objects that are new or edited, and that cannot be decoded before the sync.
    pub unreadable_changes: Vec<Key>,
    /// The position of each object in the later revision.
    pub positions: BTreeMap<Key, usize>,
    /// Whether any manifest names a namespace.
    pub has_namespaces: bool,
}

struct Reviewer {
    definitions: Vec<Definition>,
    policy: Policy,
    namespace: String,
}

/// Reviews `after`, as a change to `before`. All manifests must be [Ichor's](crate::is_ichor).
pub fn review(before: &[&Value], after: &[&Value], now: Timestamp) -> Result<Review, InvalidRules> {
    let named = before
        .iter()
        .chain(after)
        .map(|own| text(own, "/metadata/namespace"));
    let mut named: Vec<_> = named.filter(|own| !own.is_empty()).collect();
    named.dedup();
    let reviewer = Reviewer {
        definitions: Definition::all()?,
        policy: Policy::new()?,
        // Manifests that name no namespace get the one that all others name, or else the default.
        namespace: match named[..] {
            [only] => only.to_owned(),
            _ => CLUSTERS_NAMESPACE.to_owned(),
        },
    };
    let mut review = Review {
        has_namespaces: !named.is_empty(),
        ..Review::default()
    };
    // An earlier manifest that is invalid or unknown has no value here.
    let (mut stored, mut written) = (BTreeMap::new(), BTreeMap::new());
    for manifest in before {
        let mut object = reviewer.placed(manifest);
        // Like the later revision, use the first of several definitions.
        if stored.contains_key(&Key::of(&object)) {
            continue;
        }
        let problems = reviewer.validate(None, &mut object);
        let is_valid =
            !is_refused(&problems) && !is_encrypted(&object) && review.before.insert(&object);
        written.insert(Key::of(&object), manifest);
        stored.insert(Key::of(&object), is_valid.then_some(object));
    }
    let mut accepted = BTreeMap::new();
    for (position, manifest) in after.iter().enumerate() {
        let mut object = reviewer.placed(manifest);
        let key = Key::of(&object);
        if *review.positions.entry(key.clone()).or_insert(position) != position {
            let message = "the object is defined twice. Check each deployed directory separately";
            review.add(
                &key,
                Some(position),
                [Problem::new(Severity::Refused, "", message)],
            );
            continue;
        }
        let old = stored.get(&key).and_then(Option::as_ref);
        let mut problems = reviewer.validate(old, &mut object);
        if old.is_none() && object.pointer(RESTORE).is_some() {
            problems.push(Problem::new(Severity::Refused, RESTORE, RESTORE_REFUSAL));
        }
        let node = &object["spec"]["node"];
        if old.is_none() && node["action"] == "Reset" && node["machineRef"]["uid"].is_null() {
            problems.push(Problem::new(
                Severity::Refused,
                "/spec/node/machineRef",
                RESET_REFUSAL,
            ));
        }
        if !is_refused(&problems) && !is_encrypted(&object) && review.after.insert(&object) {
            problems.extend(reviewer.denial(old, Some(&object)));
            accepted.insert(key.clone(), object);
        } else if !is_refused(&problems) && !is_encrypted(&object) && !has_variables(&object, "") {
            let message = "the agent could not decode the object. Check its numbers and times";
            problems.push(Problem::new(Severity::Refused, "", message));
        } else if !is_refused(&problems) && written.get(&key) != Some(&manifest) {
            review.unreadable_changes.push(key.clone());
        }
        review.add(&key, Some(position), problems);
    }
    let mut problems = rules::all(&review.before, &review.after, now);
    for (key, object) in &accepted {
        let mut own = problems.remove(key).unwrap_or_default();
        own.extend(rules::switches(
            stored.get(key).and_then(Option::as_ref),
            object,
        ));
        review.add(
            key,
            review.positions.get(key).copied(),
            excuse_variables(object, own),
        );
    }
    for refused in review
        .findings
        .iter()
        .filter(|own| own.severity == Severity::Refused)
    {
        accepted.remove(&refused.key);
        review.after.remove(&refused.key);
    }
    for (key, old) in stored {
        let new = accepted.remove(&key);
        if new.is_none() && review.positions.contains_key(&key) {
            old.inspect(|old| _ = review.after.insert(old));
        } else if old != new || new.is_none() {
            let message = "the change, because the earlier manifest is invalid or encrypted. The object counts as new";
            review.add(
                &key,
                None,
                (old.is_none() && new.is_some())
                    .then(|| Problem::new(Severity::NotChecked, "", message)),
            );
            // The removal of a machine has advice of its own.
            let denial = reviewer
                .denial(old.as_ref(), None)
                .filter(|_| new.is_none() && key.kind != "TalosMachine");
            review.add(&key, None, denial);
            let later = review.positions.get(&key).map(|position| after[*position]);
            let written = written
                .get(&key)
                .zip(later)
                .map(|(old, new)| [(**old).clone(), new.clone()]);
            review.changes.push(Change {
                key,
                old,
                new,
                written,
            });
        }
    }
    let created = accepted.into_iter().map(|(key, new)| Change {
        key,
        old: None,
        new: Some(new),
        written: None,
    });
    review.changes.extend(created);
    Ok(review)
}

impl Review {
    fn add(
        &mut self,
        key: &Key,
        position: Option<usize>,
        problems: impl IntoIterator<Item = Problem>,
    ) {
        self.findings
            .extend(problems.into_iter().map(|problem| Finding {
                severity: problem.severity,
                key: key.clone(),
                position,
                field: problem.field,
                message: problem.message,
            }));
    }
}

impl Reviewer {
    fn definition(&self, object: &Value) -> Option<&Definition> {
        self.definitions
            .iter()
            .find(|own| object["kind"] == own.kind)
    }

    /// The manifest with a namespace.
    fn placed(&self, manifest: &Value) -> Value {
        let mut object = manifest.clone();
        if let Some(Value::Object(metadata)) = object.get_mut("metadata")
            && metadata
                .get("namespace")
                .is_none_or(|own| own.is_null() || own == "")
        {
            metadata.insert("namespace".to_owned(), self.namespace.clone().into());
        }
        object
    }

    /// Applies the CRD to `object`.
    fn validate(&self, old: Option<&Value>, object: &mut Value) -> Vec<Problem> {
        if is_encrypted(object) {
            return vec![Problem::new(
                Severity::NotChecked,
                "",
                "the manifest is encrypted with SOPS",
            )];
        }
        let Some(definition) = self.definition(object) else {
            return vec![match text(object, "/kind") {
                "TalosHistory" => {
                    Problem::new(Severity::NotChecked, "", "only the agent writes this kind")
                }
                "" => Problem::invalid("/kind", "the field is required"),
                kind => Problem::invalid(
                    "/kind",
                    format!("Ichor has no such kind{}", suggest(kind, KINDS.into_iter())),
                ),
            }];
        };
        let mut empty = Vec::new();
        for field in ["/spec", "/metadata/labels", "/metadata/annotations"] {
            let old = old
                .and_then(|old| old.pointer(field))
                .unwrap_or(&Value::Null);
            empty.extend(
                object
                    .pointer(field)
                    .into_iter()
                    .flat_map(|new| empty_values(field, old, new)),
            );
        }
        let problems = definition.normalize(object);
        let mut problems = excuse_variables(object, problems);
        if !is_refused(&problems) {
            problems.extend(empty);
            problems.extend(excuse_variables(
                object,
                definition.broken_rules(old, object),
            ));
        }
        if has_variables(object, "") {
            let message = "the values of ${variables}, which Flux can substitute";
            problems.push(Problem::new(Severity::NotChecked, "", message));
        }
        problems
    }

    fn denial(&self, old: Option<&Value>, new: Option<&Value>) -> Option<Problem> {
        let resource = &self.definition(new.or(old)?)?.plural;
        let message = self.policy.denial(resource, old, new)?;
        Some(Problem::new(Severity::Refused, "", message))
    }
}

/// The nulls, and the maps that lose their last key. Only server-side apply can refuse these.
fn empty_values(field: &str, old: &Value, new: &Value) -> Vec<Problem> {
    let is_emptied = new
        .as_object()
        .zip(old.as_object())
        .is_some_and(|(new, old)| new.is_empty() && !old.is_empty());
    if new.is_null() || is_emptied {
        let cause = "whether the sync accepts this empty field. Server-side apply, which Flux uses, can refuse it. Remove the field";
        return vec![Problem {
            severity: Severity::NotChecked,
            ..Problem::invalid(field, cause)
        }];
    }
    let members = new.as_object().into_iter().flatten();
    let members =
        members.flat_map(|(name, own)| empty_values(&child(field, name), &old[name], own));
    let items = new.as_array().into_iter().flatten().enumerate();
    let items =
        items.flat_map(|(index, own)| empty_values(&format!("{field}/{index}"), &Value::Null, own));
    members.chain(items).collect()
}

fn is_refused(problems: &[Problem]) -> bool {
    problems.iter().any(|own| own.severity == Severity::Refused)
}

fn is_encrypted(object: &Value) -> bool {
    object.get("sops").is_some()
}

/// Whether Flux may substitute a part of the value at the JSON pointer `field`.
fn has_variables(object: &Value, field: &str) -> bool {
    let mark = |map: &str| &object["metadata"][map]["kustomize.toolkit.fluxcd.io/substitute"];
    mark("labels") != "disabled"
        && mark("annotations") != "disabled"
        && object
            .pointer(field)
            .is_some_and(|value| value.to_string().contains("${"))
}

/// Drops the problems that the value of a variable may solve. A patch is long, so its problem more
/// likely has another cause, and becomes a warning.
fn excuse_variables(object: &Value, mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.retain_mut(|own| {
        let is_excused = own.severity != Severity::NotChecked
            && own.depends_on_value
            && has_variables(object, &own.field);
        let is_patch = own.field == "/spec/patch";
        if is_excused && is_patch {
            own.severity = Severity::Warning;
            own.message
                .insert_str(0, "unless a variable changes this, ");
        }
        !is_excused || is_patch
    });
    problems
}
