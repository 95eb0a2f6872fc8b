//! Integration tests of the rules.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod forecasts;
mod gitops;
mod oracle;
mod support;

mod compile_fail;
mod field_reports;
mod forecast;
mod forecast_flux;
mod fuzz_configuration;
mod fuzz_selector;
mod fuzz_yaml;
mod local_data;
mod properties;
mod rule_faults;
mod shell;
mod tables;
mod tracking;
mod workers;
mod write_plan;
