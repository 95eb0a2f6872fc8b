//! Estimates the duration of an upgrade from earlier ones.

use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::reason::Reason;
use ichor_api::upgrade::Component;
use itertools::Itertools as _;

use crate::age::seconds_between;

/// How many of the latest upgrades count.
const SAMPLES: usize = 5;
/// An upgrade that took this many seconds for each machine had a wait that was not recorded.
const SLOWEST: i64 = 3600;

/// The median time for each machine in a cluster's earlier upgrades, in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    talos: Option<i64>,
    kubernetes: Option<i64>,
}

impl Pace {
    /// Ignores upgrades that were interrupted. A slow drain is likely to happen again, and counts.
    pub fn of<'c>(changes: impl IntoIterator<Item = &'c ChangeRecord>) -> Self {
        let changes = Vec::from_iter(changes);
        let median = |type_| {
            let smooth = changes.iter().rev().filter(|own| {
                (own.type_, own.result) == (type_, Some(ChangeResult::Complete))
                    && own
                        .cause
                        .as_ref()
                        .is_none_or(|cause| cause.reason == Reason::DrainFailed)
            });
            let each = smooth.filter_map(|own| {
                seconds_between(&own.started_at, own.finished_at.as_ref()?.0)
                    .checked_div(own.done.into())
            });
            let usual = each.filter(|seconds| *seconds < SLOWEST);
            let each: Vec<_> = usual.take(SAMPLES).sorted().collect();
            each.get(each.len() / 2).copied()
        };
        Self {
            talos: median(ChangeType::TalosUpgrade),
            kubernetes: median(ChangeType::KubernetesUpgrade),
        }
    }

    /// The seconds that an upgrade of `component` on this many machines takes.
    pub fn seconds(self, component: Component, machines: usize) -> Option<i64> {
        let each = match component {
            Component::Talos => self.talos,
            Component::Kubernetes => self.kubernetes,
        };
        each?.checked_mul(machines.try_into().ok()?)
    }
}
