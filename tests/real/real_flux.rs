//! Tests overrides against real Flux and Gitea.

#[path = "real_gitops/flow.rs"]
mod flow;
#[path = "../e2e/overriding/hands.rs"]
mod hands;
#[path = "real_gitops/flux.rs"]
mod manager;
#[path = "real_gitops/scenarios.rs"]
mod scenarios;
#[path = "real_gitops/stage.rs"]
mod stage;

use ichor_bed::gitops::Manager;
use ichor_bed::shared::SharedBed;

/// The manager as it appears in denials and notices.
const MANAGER: &str = "Flux (Kustomization flux-system/infra)";

/// The name of the Gitea flow in the test summary.
const BESIDE: &str = "Gitea, with Flux syncing from it";

static BED: SharedBed = SharedBed::new(|| stage::options(Manager::Flux));
