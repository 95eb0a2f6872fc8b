//! Connects the configuration of one machine to the rollout's rules.
//!
//! The rules apply to a trial, and to a patch that restarts the kubelet, a control plane component or an extension
//! service. While such a patch waits, the machine's other settings wait too. The patch drains nothing, so it needs no
//! other Node that accepts pods. It cannot skip an unavailable worker: the user must fix or remove that worker, or
//! raise `maxUnavailable`. The rules never delay the revert of a failed trial. A patch can take 30 seconds to notice a
//! pause or an edit of the cluster.

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_fleet::Request;
use ichor_fleet::patch::{Patching, is_open};
use ichor_rollout::Gate;
use kube::ResourceExt as _;

use super::admission::{Admission, refusal};
use super::survey::{Reads, Survey};
use crate::error::PassError;
use crate::procedures::configure::Order;
use crate::runtime::context::Context;
use crate::runtime::time::now;

pub(super) struct CanaryFirst;

#[async_trait::async_trait]
impl Order for CanaryFirst {
    /// `all` must be a direct read.
    async fn admit(
        &self,
        ctx: &Context,
        cluster: &TalosCluster,
        machine: &TalosMachine,
        all: &[&TalosMachine],
        entries: &[String],
    ) -> Result<(), Obstacle> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let start = Box::pin(super::start::verified(ctx, &cluster.metadata, cluster)).await;
        let start = start.map_err(|error| super::survey::unreadable(&error))?;
        let request = Request::Patch {
            machine,
            all,
            entries,
            start: start.as_ref(),
        };
        let unread = Survey::watched(ctx, &namespace, &name).fleet(request, Some(cluster));
        let refuse = |wait| refusal(None, &wait);
        let gated = Box::pin(async {
            // Most queued machines stop here. A status can be a minute old, so no idle machine counts yet.
            unread.check_pace(0, |_| false).map_err(refuse)?;
            let mut admission = Admission::read(ctx, cluster, request, Reads::Direct).await?;
            admission
                .decide(0, |fleet| fleet.assess(0).without(Gate::Window))
                .await?;
            let patches = ctx.patches().unwrap_or_default();
            let patching = Patching {
                cluster,
                patches: &patches,
                all,
                now: now(),
            };
            super::preferences::check(ctx, patching, machine, entries).await
        });
        let Err(closed) = unread.check_time(0) else {
            return gated.await;
        };
        // A closed window must not hide the check that kept the change from starting while it was open.
        let stored = machine.configuration_obstacle();
        if closed.gate() == Gate::Window
            && stored.is_some_and(|stored| stored.reason.is_obstacle())
            && let Err(blocked) = gated.await
            && blocked.reason.remedy().is_some()
        {
            return Err(blocked);
        }
        Err(refuse(closed))
    }

    fn stages_first(&self, ctx: &Context, cluster: &TalosCluster, machine: &TalosMachine) -> bool {
        super::boot_changes::awaits_staging(ctx, machine) && !is_open(cluster, now())
    }

    async fn request_revert(
        &self,
        ctx: &Context,
        machine: &TalosMachine,
        boot_id: &str,
    ) -> Result<(), PassError> {
        super::boot_changes::request_revert(ctx, machine, boot_id).await
    }
}
