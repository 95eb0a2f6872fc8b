//! Tests overrides of objects that Argo CD manages, with a real API server and the shipped webhook
//! and RBAC.

use crate::beds::ARGO_CD as BED;

#[path = "overriding/argocd.rs"]
mod argocd;
#[path = "overriding/hands.rs"]
mod hands;
#[path = "overriding/holders.rs"]
mod holders;
#[path = "overriding/plugin.rs"]
mod plugin;
#[path = "overriding/policy.rs"]
mod policy;
#[path = "overriding/records.rs"]
mod records;
#[path = "overriding/stage.rs"]
mod stage;
#[path = "overriding/writes.rs"]
mod writes;

/// The manager as it appears in denials and notices.
const MANAGER: &str = "Argo CD (Application argocd/infra)";
