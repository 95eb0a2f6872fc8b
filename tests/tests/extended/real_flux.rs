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

use ichor_tests::gitops::Manager;
use ichor_tests::shared::SharedBed;

/// As refusals and notices name it.
const MANAGER: &str = "Flux (Kustomization flux-system/infra)";

/// As the tally of Gitea's own flow names it.
const BESIDE: &str = "Gitea, with Flux syncing from it";

static BED: SharedBed = SharedBed::new(|| stage::options(Manager::Flux));
