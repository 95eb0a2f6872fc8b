//! Limits the cost of an evaluation, which the CEL library does not do.
//!
//! Subexpressions are wrapped in a function that returns its argument and charges for its size.
//! That bounds both nested loops and values that double at each step.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cel::common::ast::{CallExpr, Expr};
use cel::common::types::{CelBytes, CelOptional, CelString, Kind};
use cel::common::value::{CowVal, Val};
use cel::{Context, ExecutionError, FunctionContext, IdedExpr};

/// The limit for one object. A unit is one value, or [`BYTES_PER_UNIT`] of a string.
const LIMIT: usize = 100_000;
const BYTES_PER_UNIT: usize = 64;

// Users cannot write names that start with `@`.
const CHARGE_SIZE: &str = "@charge_size";
const CHARGE_ONE: &str = "@charge_one";

/// The payload with which an evaluation unwinds at the limit.
pub(super) struct Exceeded;

type Function = Box<
    dyn for<'a, 'b> Fn(&mut FunctionContext<'a, 'b>) -> Result<CowVal<'a, 'b>, ExecutionError>
        + Send
        + Sync,
>;

pub(super) fn instrument(node: &mut IdedExpr) {
    match &mut node.expr {
        // Selecting a field does not copy the variable.
        Expr::Select(select) if matches!(select.operand.expr, Expr::Ident(_)) => {
            wrap(&mut select.operand, CHARGE_ONE);
        }
        other => super::children(other).into_iter().for_each(instrument),
    }
    // The library recognizes its macros by the shape of these nodes. Their operands are charged.
    let keeps_shape = match &node.expr {
        Expr::Call(call) => call.args.iter().any(is_accumulator),
        Expr::List(list) => !list.elements.is_empty(),
        _ => is_accumulator(node),
    };
    if !keeps_shape {
        wrap(node, CHARGE_SIZE);
    }
}

fn is_accumulator(node: &IdedExpr) -> bool {
    matches!(&node.expr, Expr::Ident(name) if name.starts_with('@'))
}

fn wrap(node: &mut IdedExpr, function: &str) {
    let inner = std::mem::take(node);
    node.expr = Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args: vec![inner],
    });
}

/// Defines the charging functions, with a new budget.
pub(super) fn install(context: &mut Context<'_, '_>) -> Result<(), ExecutionError> {
    let spent = Arc::new(AtomicUsize::new(0));
    for name in [CHARGE_SIZE, CHARGE_ONE] {
        let spent = spent.clone();
        let charge: Function = Box::new(move |call| {
            let value = call
                .args
                .pop()
                .ok_or(ExecutionError::MissingArgumentOrTarget)?;
            let cost = if name == CHARGE_ONE { 1 } else { size(&*value) };
            if spent.fetch_add(cost, Ordering::Relaxed) + cost > LIMIT {
                // `||`, `&&`, `all` and `exists` would ignore an error and continue.
                std::panic::resume_unwind(Box::new(Exceeded));
            }
            Ok(value)
        });
        context
            .add_function(name, charge)
            .map_err(|error| ExecutionError::function_error(name, error))?;
    }
    Ok(())
}

fn size(value: &dyn Val) -> usize {
    let mut total = 1;
    if let Some(text) = value.downcast_ref::<CelString<'_>>() {
        total += text.inner().len() / BYTES_PER_UNIT;
    } else if let Some(bytes) = value.downcast_ref::<CelBytes<'_>>() {
        total += bytes.inner().len() / BYTES_PER_UNIT;
    } else if let Some(optional) = value.downcast_ref::<CelOptional<'_>>() {
        total += optional.inner().map_or(0, size);
    } else if let Some(collection) = value.as_iterable() {
        let map = value
            .as_indexer()
            .filter(|_| value.get_type().kind() == Kind::Map);
        let mut items = collection.iter();
        while let Some(item) = items.next() {
            let entry = map.and_then(|map| map.get(item).ok());
            total += size(item) + entry.map_or(0, |entry| size(&*entry));
        }
    }
    total
}
