//! Evaluates the shipped ValidatingAdmissionPolicy for an account that has every permission.

use std::collections::HashMap;

use ichor_gates::expression::convert;
use ichor_k8s::json::text;
use serde_json::{Value, json};

use crate::InvalidRules;
use crate::expression::Evaluator;

pub(crate) struct Policy {
    variables: Vec<Value>,
    validations: Vec<Value>,
    evaluator: Evaluator,
}

impl Policy {
    pub fn new() -> Result<Self, InvalidRules> {
        let shipped = include_str!("../../../deploy/base/policy.yaml");
        let documents: Vec<Value> =
            serde_saphyr::from_multiple(shipped).map_err(InvalidRules::new)?;
        let [variables, validations] = ["variables", "validations"].map(|name| {
            let lists = documents
                .iter()
                .filter_map(|own| own["spec"][name].as_array());
            lists.flatten().cloned().collect::<Vec<_>>()
        });
        let sources = variables.iter().chain(&validations);
        let sources = sources.flat_map(|own| [&own["expression"], &own["messageExpression"]]);
        let evaluator = Evaluator::new(sources.filter_map(Value::as_str))?;
        Ok(Self {
            variables,
            validations,
            evaluator,
        })
    }

    /// The message with which the policy denies the creation, update or deletion.
    pub fn denial(
        &self,
        resource: &str,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Option<String> {
        let operation = match (old, new) {
            (None, _) => "CREATE",
            (_, None) => "DELETE",
            _ => "UPDATE",
        };
        let request = json!({
            "operation": operation,
            "namespace": new.or(old)?["metadata"]["namespace"],
            "resource": {"resource": resource},
            "userInfo": {"username": ""},
        });
        let mut scope = self.evaluator.scope();
        for (name, value) in [
            ("request", Some(&request)),
            ("object", new),
            ("oldObject", old),
        ] {
            scope.add_variable_from_value(name, value.map_or(cel::Value::Null, convert));
        }
        let mut values = HashMap::new();
        for variable in &self.variables {
            let value = self
                .evaluator
                .evaluate(&scope, text(variable, "/expression"));
            values.extend(value.map(|value| (text(variable, "/name"), value)));
            scope.add_variable_from_value("variables", values.clone());
        }
        let mut rules = self.validations.iter();
        let broken = rules.find(|rule| !self.evaluator.holds(&scope, text(rule, "/expression")))?;
        Some(
            match self
                .evaluator
                .evaluate(&scope, text(broken, "/messageExpression"))
            {
                Some(cel::Value::String(message)) => message.to_string(),
                _ => "the admission policy denies the object".to_owned(),
            },
        )
    }
}
