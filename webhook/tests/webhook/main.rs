//! Integration tests of the admission webhook.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod support;

mod audit;
mod backup;
mod cluster_and_namespace;
mod compatibility;
mod deploy;
mod generated;
mod machine_delete;
mod machine_write;
mod messages;
mod mode;
mod override_gate;
mod patches_and_operations;
mod record;
mod rollout;
mod server;
mod tls;
mod tls_folder;
mod tracked;
mod trail;
mod upgrade;
