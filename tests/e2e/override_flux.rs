//! Tests overrides of objects that Flux manages, with a real API server and the shipped webhook
//! and RBAC.

use crate::beds::FLUX as BED;

#[path = "overriding/flux.rs"]
mod flux;
#[path = "overriding/hands.rs"]
mod hands;
#[path = "overriding/holders.rs"]
mod holders;
#[path = "overriding/outage.rs"]
mod outage;
#[path = "overriding/plugin.rs"]
mod plugin;
#[path = "overriding/stage.rs"]
mod stage;
#[path = "overriding/writes.rs"]
mod writes;

/// The manager as it appears in denials and notices.
const MANAGER: &str = "Flux (Kustomization flux-system/infra)";
