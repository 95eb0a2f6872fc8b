//! Disruptive work on one machine. A procedure knows neither the others nor the order of machines.

pub mod configure;
pub mod join;
pub mod kubernetes;
pub mod reboot;
pub mod remove;
