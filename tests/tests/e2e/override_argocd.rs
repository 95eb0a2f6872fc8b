//! Tests overrides of objects that Argo CD manages, with a real API server and the shipped webhook
//! and RBAC.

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
#[path = "overriding/stage.rs"]
mod stage;
#[path = "overriding/writes.rs"]
mod writes;

use ichor_tests::gitops::Manager;
use ichor_tests::shared::SharedBed;

/// The manager as it appears in denials and notices.
const MANAGER: &str = "Argo CD (Application argocd/infra)";

static BED: SharedBed = SharedBed::new(|| stage::options(Manager::ArgoCd));
