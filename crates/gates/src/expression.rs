//! Compiles and evaluates the CEL expression of a health check.

mod cost;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use cel::common::ast::{EntryExpr, Expr, LiteralValue};
use cel::parser::PrattParser;
use cel::{Context, Env, ExecutionError, IdedExpr, Value};
use ichor_text::printable;
use serde_json::Value as Json;

const MAX_LENGTH: usize = 1024;
const MAX_DEPTH: u16 = 32;

/// The variable for the whole object.
const OBJECT: &str = "object";
/// The object's fields that are variables too.
const FIELDS: [&str; 4] = ["metadata", "spec", "status", "data"];
const TYPES: [&str; 9] = [
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "string",
    "uint",
];
/// Each of these takes time in proportion to its arguments, which [`cost`] relies on.
const FUNCTIONS: [&str; 16] = [
    "size",
    "contains",
    "startsWith",
    "endsWith",
    "hasValue",
    "value",
    "or",
    "orValue",
    "bool",
    "bytes",
    "double",
    "dyn",
    "int",
    "string",
    "type",
    "uint",
];

static ENVIRONMENT: LazyLock<Arc<Env>> = LazyLock::new(|| Arc::new(Env::stdlib()));

/// Why an expression is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// It exceeds the length limit.
    #[error("is longer than {MAX_LENGTH} characters")]
    TooLong,
    /// It exceeds the depth limit.
    #[error("is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    /// It cannot be parsed.
    #[error("is not valid CEL: {}", printable(.0))]
    Syntax(String),
    /// It uses an undefined variable or type.
    #[error("uses the unknown name {0:?}. Strings need quotes, and the variables are {fields} and {OBJECT}", fields = FIELDS.join(", "))]
    UnknownName(String),
    /// It calls a function that is not available.
    #[error("calls the unsupported function {0:?}. The functions are {functions}", functions = FUNCTIONS.join(", "))]
    UnknownFunction(String),
    /// It is a constant of another type, usually because of extra quotes.
    #[error("must be true or false, but is a constant of another type")]
    NotBoolean,
}

/// Why an expression has no result. No variant contains data from the object.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// A field that the expression names is absent.
    #[error("the object has no field {0:?}")]
    MissingField(String),
    /// The result has another type.
    #[error("the result is not true or false")]
    NotBoolean,
    /// The evaluation was stopped.
    #[error("the evaluation exceeds the cost limit")]
    TooExpensive,
    /// Any other error. The library's messages quote values.
    #[error("a value has the wrong type, is missing or is out of range")]
    InvalidOperation,
}

/// A valid expression, whose evaluation takes bounded time and memory.
#[derive(Debug)]
pub struct Expression {
    source: String,
    metered: IdedExpr,
}

impl Expression {
    /// Parses `source`, and checks its size, variables and functions.
    pub fn compile(source: &str) -> Result<Self, CompileError> {
        if source.chars().count() > MAX_LENGTH {
            return Err(CompileError::TooLong);
        }
        let mut tree = catch_unwind(|| parse(source))
            .unwrap_or_else(|_| Err(CompileError::Syntax("the parser failed".to_owned())))?;
        if matches!(&tree.expr, Expr::Literal(value) if !matches!(value, LiteralValue::Boolean(_)))
        {
            return Err(CompileError::NotBoolean);
        }
        validate(&mut tree, &[&FIELDS[..], &TYPES, &[OBJECT]].concat(), 0)?;
        cost::instrument(&mut tree);
        Ok(Self {
            source: source.to_owned(),
            metered: tree,
        })
    }

    /// Whether the expression is true for `object`.
    pub fn evaluate(&self, object: &Json) -> Result<bool, EvaluationError> {
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut context = Context::with_env(ENVIRONMENT.clone());
            cost::install(&mut context)?;
            context.add_variable_from_value(OBJECT, convert(object));
            for field in FIELDS {
                if let Some(value) = object.get(field) {
                    context.add_variable_from_value(field, convert(value));
                }
            }
            context.resolve(&self.metered)
        }));
        match result {
            Ok(Ok(Value::Bool(result))) => Ok(result),
            Ok(Ok(_)) => Err(EvaluationError::NotBoolean),
            // A computed key comes from the object.
            Ok(Err(ExecutionError::NoSuchKey(key) | ExecutionError::UndeclaredReference(key)))
                if self.source.contains(key.as_str()) && !FUNCTIONS.contains(&key.as_str()) =>
            {
                Err(EvaluationError::MissingField(key.to_string()))
            }
            Err(payload) if payload.is::<cost::Exceeded>() => Err(EvaluationError::TooExpensive),
            Ok(Err(_)) | Err(_) => Err(EvaluationError::InvalidOperation),
        }
    }
}

fn parse(source: &str) -> Result<IdedExpr, CompileError> {
    let parser = PrattParser::new()
        .max_recursion_depth(MAX_DEPTH)
        .enable_optional_syntax(true);
    parser.parse(source).map_err(|failure| {
        let first = failure.errors.first();
        let cause = first.map(|e| format!("{} (line {}, column {})", e.msg, e.pos.0, e.pos.1));
        CompileError::Syntax(cause.unwrap_or_default())
    })
}

/// The library has no type checker, and would report unknown names only during a rollout.
fn validate(node: &mut IdedExpr, names: &[&str], depth: u16) -> Result<(), CompileError> {
    let is_operator =
        |name: &str| name.contains(|c: char| !c.is_alphanumeric() && c != '_' && c != '.');
    match &mut node.expr {
        _ if depth > MAX_DEPTH => Err(CompileError::TooDeep),
        Expr::Ident(name) if !names.contains(&name.as_str()) => {
            Err(CompileError::UnknownName(name.clone()))
        }
        Expr::Struct(message) => Err(CompileError::UnknownName(message.type_name.clone())),
        Expr::Call(call)
            if !is_operator(&call.func_name) && !FUNCTIONS.contains(&call.func_name.as_str()) =>
        {
            Err(CompileError::UnknownFunction(call.func_name.clone()))
        }
        Expr::Comprehension(each) => {
            validate(&mut each.iter_range, names, depth + 1)?;
            let names = [names, &[each.iter_var.as_str(), each.accu_var.as_str()]].concat();
            validate(&mut each.loop_step, &names, depth + 1)
        }
        other => children(other)
            .into_iter()
            .try_for_each(|child| validate(child, names, depth + 1)),
    }
}

/// The subexpressions that can contain the user's code.
fn children(node: &mut Expr) -> Vec<&mut IdedExpr> {
    match node {
        Expr::Call(call) => call
            .target
            .as_deref_mut()
            .into_iter()
            .chain(&mut call.args)
            .collect(),
        Expr::Comprehension(each) => vec![&mut each.iter_range, &mut each.loop_step],
        Expr::List(list) => list.elements.iter_mut().collect(),
        Expr::Map(map) => map
            .entries
            .iter_mut()
            .flat_map(|entry| match &mut entry.expr {
                EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
                EntryExpr::StructField(field) => vec![&mut field.value],
            })
            .collect(),
        Expr::Select(select) => vec![&mut *select.operand],
        Expr::Ident(_) | Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => Vec::new(),
    }
}

/// Whole numbers become `int`, as in Kubernetes. The library's own conversion makes them `uint`.
pub fn convert(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64() {
            Some(whole) => Value::Int(whole),
            None => number.as_f64().map_or(Value::Null, Value::Float),
        },
        Json::String(text) => Value::String(Arc::new(text.clone())),
        Json::Array(items) => Value::List(Arc::new(items.iter().map(convert).collect())),
        Json::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(key, value)| (key.clone(), convert(value)));
            fields.collect::<HashMap<_, _>>().into()
        }
    }
}
