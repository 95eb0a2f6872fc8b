//! Evaluates cron schedules and maintenance windows, for the agent, the webhook and the plugin alike.

mod schedule;
pub mod window;
