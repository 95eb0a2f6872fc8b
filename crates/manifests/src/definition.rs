//! Validates a manifest against its CRD, in the API server's order: defaults, schema, CEL rules.

use boon::{Compiler, ErrorKind, SchemaIndex, Schemas, ValidationError};
use ichor_api::names::GROUP;
use ichor_gates::expression::convert;
use ichor_k8s::json::text;
use ichor_machine_config::schema::suggest;
use itertools::Itertools as _;
use serde_json::Value;

use crate::InvalidRules;
use crate::expression::Evaluator;
use crate::finding::{Problem, child};
use crate::schema::{identity, json_schema, structural};

/// The kinds that users write.
pub const KINDS: [&str; 4] = [
    "TalosCluster",
    "TalosConfigPatch",
    "TalosMachine",
    "TalosOperation",
];

const RULES: &str = "x-kubernetes-validations";

/// Whether `object` is meant for Ichor, even if its `apiVersion` is misspelled. Other projects also
/// have a kind TalosCluster.
pub fn is_ichor(object: &Value) -> bool {
    let group = text(object, "/apiVersion")
        .split('/')
        .next()
        .unwrap_or_default();
    let is_similar = group.contains("ichor") || group.contains("maesh");
    // The kind can be misspelled too.
    let has_spec = ["clusterRef", "talos"].map(|field| object["spec"].get(field).is_some());
    group == GROUP
        || (is_similar && has_spec.contains(&true))
        || ((is_similar || !group.contains('.')) && KINDS.contains(&text(object, "/kind")))
}

/// The CRD of one kind.
pub(crate) struct Definition {
    pub kind: String,
    /// The name of the resource.
    pub plural: String,
    /// The OpenAPI schema of `spec`.
    spec: Value,
    strict: Value,
    compiled: (Schemas, SchemaIndex),
    evaluator: Evaluator,
}

impl Definition {
    pub fn all() -> Result<Vec<Self>, InvalidRules> {
        let crds = ichor_api::crd::all().into_iter().map(|(_, crd)| crd);
        let written = crds.filter(|crd| KINDS.contains(&crd.spec.names.kind.as_str()));
        written
            .map(|crd| Self::new(&serde_json::to_value(crd).map_err(InvalidRules::new)?))
            .collect()
    }

    fn new(crd: &Value) -> Result<Self, InvalidRules> {
        const URL: &str = "urn:ichor:schema";
        let (strict, spec) = (json_schema(crd), &structural(crd)["properties"]["spec"]);
        let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
        compiler
            .add_resource(URL, strict.clone())
            .map_err(InvalidRules::new)?;
        let index = compiler
            .compile(URL, &mut schemas)
            .map_err(InvalidRules::new)?;
        Ok(Self {
            kind: identity(crd)[1].to_owned(),
            plural: text(crd, "/spec/names/plural").to_owned(),
            evaluator: Evaluator::new(sources(spec))?,
            spec: spec.clone(),
            strict,
            compiled: (schemas, index),
        })
    }

    /// Turns `object` into what the API server would store, and returns its structural problems.
    pub fn normalize(&self, object: &mut Value) -> Vec<Problem> {
        if let Value::Object(fields) = object {
            fields.remove("status");
        }
        if let Some(spec) = object.get_mut("spec") {
            apply_defaults(&self.spec, spec);
        }
        let mut problems = Vec::new();
        if let Err(error) = self.compiled.0.validate(object, self.compiled.1) {
            self.describe(&error, &mut problems);
        }
        for field in ["labels", "annotations"] {
            if let Some(Value::Object(pairs)) = object.pointer_mut(&child("/metadata", field)) {
                for value in pairs.values_mut().filter(|value| value.is_null()) {
                    *value = "".into();
                }
            }
        }
        if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
            metadata.retain(|_, value| !value.is_null());
        }
        problems
    }

    /// The CEL rules that `new` breaks. Rules about a change apply only if there is an `old` object.
    pub fn broken_rules(&self, old: Option<&Value>, new: &Value) -> Vec<Problem> {
        let mut problems = Vec::new();
        self.evaluate(
            &self.spec,
            "/spec",
            old.map(|old| &old["spec"]),
            &new["spec"],
            &mut problems,
        );
        problems
    }

    fn evaluate(
        &self,
        schema: &Value,
        field: &str,
        old: Option<&Value>,
        new: &Value,
        problems: &mut Vec<Problem>,
    ) {
        if let Some(rules) = schema[RULES].as_array() {
            let mut scope = self.evaluator.scope();
            scope.add_variable_from_value("self", convert(new));
            if let Some(old) = old {
                scope.add_variable_from_value("oldSelf", convert(old));
            }
            for rule in rules {
                let source = text(rule, "/rule");
                if (old.is_some() || !source.contains("oldSelf"))
                    && !self.evaluator.holds(&scope, source)
                {
                    problems.push(Problem::invalid(field, text(rule, "/message")));
                }
            }
        }
        for (name, value) in new.as_object().into_iter().flatten() {
            let old = old.and_then(|old| old.get(name));
            self.evaluate(
                &schema["properties"][name],
                &child(field, name),
                old,
                value,
                problems,
            );
        }
        for (index, item) in new.as_array().into_iter().flatten().enumerate() {
            self.evaluate(
                &schema["items"],
                &format!("{field}/{index}"),
                None,
                item,
                problems,
            );
        }
    }

    /// The library's messages quote values, which may be secret.
    fn describe(&self, error: &ValidationError<'_, '_>, problems: &mut Vec<Problem>) {
        let field = error.instance_location.to_string();
        let schema = self
            .strict
            .pointer(error.schema_url.split_once('#').unwrap_or_default().1)
            .unwrap_or(&Value::Null);
        let cause = match &error.kind {
            ErrorKind::AdditionalProperties { got } => {
                let known = schema["properties"].as_object();
                for name in got {
                    let hint = suggest(
                        name,
                        known.into_iter().flatten().map(|(own, _)| own.as_str()),
                    );
                    problems.push(Problem::unknown(&child(&field, name), &hint));
                }
                return;
            }
            ErrorKind::Required { want } => {
                let missing =
                    |name: &&str| Problem::invalid(&child(&field, name), "the field is required");
                return problems.extend(want.iter().map(missing));
            }
            ErrorKind::PropertyName { prop } => {
                return problems.push(Problem::invalid(
                    &child(&field, prop),
                    "the key is not valid in Kubernetes",
                ));
            }
            ErrorKind::Type { got, want } => {
                let names = want.iter().map(|kind| kind.to_string());
                let names = names.filter(|name| name != "null").join(" or ");
                format!("must have the type {names}, not {got}")
            }
            ErrorKind::Enum { want } => {
                let choices = want.iter().filter_map(Value::as_str).join(" or ");
                format!("must be {choices}")
            }
            ErrorKind::Pattern { want, .. } => match schema["description"].as_str() {
                Some(description) => format!(
                    "the format is invalid. {}",
                    description
                        .split(". ")
                        .next()
                        .unwrap_or_default()
                        .trim_end_matches('.')
                ),
                None => format!("must match {want}"),
            },
            // These messages quote only numbers.
            kind if error.causes.is_empty() => kind.to_string(),
            _ => {
                return error
                    .causes
                    .iter()
                    .for_each(|cause| self.describe(cause, problems));
            }
        };
        problems.push(Problem::invalid(&field, cause));
    }
}

/// The text of each CEL rule in `schema`.
fn sources(schema: &Value) -> Vec<&str> {
    let own = schema[RULES].as_array().into_iter().flatten();
    let properties = schema["properties"].as_object().into_iter().flatten();
    let nested = properties
        .map(|(_, property)| property)
        .chain(schema.get("items"));
    own.map(|rule| text(rule, "/rule"))
        .chain(nested.flat_map(sources))
        .collect()
}

/// Drops the known fields that are null, and adds the defaults.
fn apply_defaults(schema: &Value, value: &mut Value) {
    match value {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| apply_defaults(&schema["items"], item)),
        Value::Object(fields) if schema.get("additionalProperties").is_some() => {
            fields.retain(|_, value| !value.is_null());
        }
        Value::Object(fields) => {
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                let given = fields.remove(name).filter(|own| !own.is_null());
                if let Some(mut own) = given.or_else(|| {
                    property
                        .get("default")
                        .filter(|own| !own.is_null())
                        .cloned()
                }) {
                    apply_defaults(property, &mut own);
                    fields.insert(name.clone(), own);
                }
            }
        }
        // Kubernetes' clients send 3.0 as 3.
        Value::Number(number) if schema["type"] == "integer" => {
            let digits = number.to_string();
            if let Some(Ok(whole)) = digits.strip_suffix(".0").map(str::parse::<i64>) {
                *value = whole.into();
            }
        }
        _ => {}
    }
}
