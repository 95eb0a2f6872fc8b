//! Integration tests of the rules.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod oracle;
mod support;

mod compile_pass;
mod field_reports;
mod fuzz_selector;
mod properties;
mod rule_faults;
mod tables;
mod workers;
