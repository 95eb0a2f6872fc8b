//! Tests complete removals, and the rules that block one from starting.

mod order;
mod refusals;
