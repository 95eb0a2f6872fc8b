//! Tests overrides against real Gitea, with real Argo CD and with real Flux.
//!
//! The controllers sync under accounts that lack `override`. Each scenario compares the plugin's prediction with the
//! result of a completed sync.

mod argocd;
mod flow;
mod flux;
mod health;
mod incident;
mod scenarios;

use std::sync::Arc;

use ichor_bed::bed::BedOptions;
use ichor_bed::gitops::{Manager, Parts};
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;

#[derive(Clone, Copy)]
enum Controller {
    ArgoCd,
    Flux,
}

impl Controller {
    /// Runs a test on this controller's bed.
    fn run(self, test: impl AsyncFnOnce(&TestEnv)) {
        let shared = match self {
            Self::ArgoCd => SharedBed::new(|| options(Manager::ArgoCd)),
            Self::Flux => SharedBed::new(|| options(Manager::Flux)),
        };
        shared.run(async |bed| test(&TestEnv::attach(bed).await).await);
    }

    /// Restores Git, resumes syncing and waits for a sync.
    async fn reset(self, env: &TestEnv) {
        env.reset_real_git().await;
        match self {
            Self::ArgoCd => argocd::set(env).await,
            Self::Flux => flux::set(env).await,
        }
        assert!(!env.pending_machine().await.spec.approved);
    }

    async fn hold(self, env: &TestEnv) {
        match self {
            Self::ArgoCd => argocd::hold(env).await,
            Self::Flux => flux::hold(env).await,
        }
    }

    async fn resume(self, env: &TestEnv, commit: &str) {
        match self {
            Self::ArgoCd => argocd::resume(env, commit).await,
            Self::Flux => flux::resume(env, commit).await,
        }
    }
}

/// Options for one control plane and the machines in Git.
fn options(gitops: Manager) -> BedOptions {
    BedOptions {
        control_planes: 1,
        workers: 0,
        gitops,
        gitops_parts: Parts::Real,
        // Show the progress of the long build and any missing prerequisites.
        progress: Arc::new(|line| eprintln!("{line}")),
        ..ichor_test_env::options()
    }
}
