//! Integration tests of GitOps ownership and forecasts.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod forecasts;
mod support;

mod compile_pass;
mod forecast;
mod forecast_flux;
mod tracking;
