//! Evaluates the CEL of the shipped CRDs and policy.

use std::collections::HashMap;
use std::sync::Arc;

use cel::extractors::This;
use cel::parser::PrattParser;
use cel::{Context, Env, IdedExpr};
use regex::Regex;

use crate::InvalidRules;

type Text = Arc<String>;

/// Parses each expression once.
pub(crate) struct Evaluator {
    root: Context<'static, 'static>,
    parsed: HashMap<String, IdedExpr>,
}

impl Evaluator {
    /// `authorizer` permits everything, as it does for an account with `cluster-admin`.
    pub fn new<'s>(sources: impl IntoIterator<Item = &'s str>) -> Result<Self, InvalidRules> {
        let mut environment = Env::stdlib();
        environment
            .add_extension(cel::extensions::strings)
            .map_err(InvalidRules::new)?;
        let mut root = Context::with_env(Arc::new(environment));
        let matches = |This(text): This<Text>, pattern: Text| {
            Regex::new(&pattern).is_ok_and(|own| own.is_match(&text))
        };
        root.add_function("matches", matches)
            .map_err(InvalidRules::new)?;
        root.add_variable_from_value("authorizer", HashMap::from([("requestResource", "")]));
        for name in ["group", "resource", "check"] {
            root.add_function(name, |_: This<cel::Value>, argument: Text| argument)
                .map_err(InvalidRules::new)?;
        }
        root.add_function("allowed", |_: This<cel::Value>| true)
            .map_err(InvalidRules::new)?;
        let parse = |source: &str| {
            let tree = PrattParser::new()
                .enable_optional_syntax(true)
                .parse(source);
            Ok((source.to_owned(), tree.map_err(InvalidRules::new)?))
        };
        let parsed = sources
            .into_iter()
            .map(parse)
            .collect::<Result<_, InvalidRules>>()?;
        Ok(Self { root, parsed })
    }

    /// A scope for the variables of one evaluation.
    pub fn scope(&self) -> Context<'_, 'static> {
        self.root.new_inner_scope()
    }

    /// The value of one of the sources. `None` if the evaluation fails.
    pub fn evaluate(&self, scope: &Context<'_, '_>, source: &str) -> Option<cel::Value> {
        scope.resolve(self.parsed.get(source)?).ok()
    }

    /// Whether the expression is true. As in Kubernetes, an error counts as false.
    pub fn holds(&self, scope: &Context<'_, '_>, source: &str) -> bool {
        self.evaluate(scope, source) == Some(cel::Value::Bool(true))
    }
}
