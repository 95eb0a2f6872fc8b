//! Tests overrides of objects that Flux manages, with a real API server and the shipped webhook
//! and RBAC.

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

use ichor_tests::gitops::Manager;
use ichor_tests::shared::SharedBed;

/// The manager as it appears in denials and notices.
const MANAGER: &str = "Flux (Kustomization flux-system/infra)";

static BED: SharedBed = SharedBed::new(|| stage::options(Manager::Flux));
