//! The TalosCluster controller: reports etcd's health, the lock holder and abandoned removals,
//! detects restores, and handles the cluster's deletion.

mod health_checks;
mod hold;
mod observing;
mod teardown;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ichor_api::cluster::{
    EtcdAlarm, EtcdMemberStatus, EtcdStatus, LockStatus, RoleCounts, TalosClusterStatus,
};
use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::{ClusterReason, HEALTHY, READY, TRANSITIONING, TransitioningReason};
use ichor_api::start::Start;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use ichor_lock::{Holder, LeaseRecord, LeaseStore};
use ichor_rules::belonging::duplicate_of;
use ichor_rules::count::counts_as_approved;
use ichor_rules::etcd::{Health, LiveEtcd, Member, Members, answers, end_alarms, why_unhealthy};
use ichor_rules::owners::listens_at;
use ichor_rules::roles::Ability;
use ichor_rules::split::Split;
use ichor_rules::taken_back::taken_back;
use ichor_rules::transition::transitioning;
use ichor_talos::config::TalosConfig;
use ichor_text as text;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use self::hold::RestoreCheck;
use super::holders::Holders;
use crate::cleanup::abandoned::{self, Abandoned};
use crate::cleanup::recreate::recreate_all;
use crate::engine::orphans::clear_vanished;
use crate::error::PassError;
use crate::migrate;
use crate::probe::etcd::{self, History, Observation};
use crate::probe::installation::bounded;
use crate::rollout;
use crate::runtime::context::Context;
use crate::runtime::table::Table;
use crate::runtime::time;
use crate::safeguards::restore;
use crate::status::{Conditions, activity, finalizers, overrides, write};
use crate::upgrade::planner::UpgradeCheck;

pub struct State {
    holders: Holders,
    /// When this process began to wait in each cluster's teardown.
    teardowns: Table<OnceLock<Duration>>,
    /// The marker of `kubectl ichor start` for which each cluster's machines were last woken.
    starts: Table<tokio::sync::Mutex<Option<Start>>>,
}

impl State {
    pub fn new(ctx: &Context, holders: Holders) -> Self {
        Self {
            holders,
            teardowns: ctx.table(|_| OnceLock::new()),
            starts: ctx.table(|_| None.into()),
        }
    }

    /// Acts on a new marker of `kubectl ichor start`, and removes a void one.
    async fn follow_start(&self, ctx: &Context, cluster: TalosCluster) -> TalosCluster {
        let (meta, name) = (&cluster.metadata, kube::ResourceExt::name_any(&cluster));
        if let Some(start) = Start::stored(meta) {
            let last = self.starts.get(meta.uid.as_deref().unwrap_or_default());
            if last.lock().await.replace(start.clone()) != Some(start) {
                ctx.wake_machines(meta.namespace.as_deref().unwrap_or_default(), &name);
            }
        }
        // Each use verifies the marker again, so a failure must not stop the cluster's status.
        let stored = rollout::start::refresh(ctx, &cluster, &cluster, false).await.unwrap_or_else(|error| {
        tracing::warn!(cluster = name, %error, "failed to check the start annotation; retrying");
        None
    });
        stored.unwrap_or(cluster)
    }
}

/// Reconciles a cluster and returns the requeue delay.
pub async fn reconcile(
    ctx: &Context,
    state: &State,
    seen: &TalosCluster,
) -> Result<Option<Duration>, PassError> {
    if let Some(wait) = ctx.look_may_wait(seen) {
        return Ok(Some(wait));
    }
    let namespace = seen.metadata.namespace.clone().unwrap_or_default();
    let name = seen.metadata.name.clone().unwrap_or_default();
    // List all TalosClusters to detect two that refer to the same etcd.
    let mut clusters = ctx.reader.list_all::<TalosCluster>().await?;
    let own = clusters.iter().position(|c| {
        c.metadata.namespace == seen.metadata.namespace && c.metadata.name == seen.metadata.name
    });
    let Some(own) = own else {
        return Ok(None);
    };
    let Some(cluster) = Box::pin(migrate::run(ctx, clusters.swap_remove(own))).await? else {
        return Ok(Some(ctx.settings.observe));
    };
    let cluster = Box::pin(state.follow_start(ctx, cluster)).await;
    let observed = cluster.status.as_ref().and_then(|s| s.observed_generation);
    let is_edited = observed != cluster.metadata.generation;
    let cluster = Box::pin(observing::update(ctx, cluster)).await?;
    if is_edited {
        // The edit may have opened a maintenance window or ended a pause.
        ctx.wake_operations(&namespace, &name);
    }
    if cluster.is_being_deleted() {
        if !cluster.has_finalizer() {
            return Ok(None);
        }
        let cluster = Box::pin(hold::during_teardown(ctx, cluster)).await?;
        return teardown::reconcile(ctx, &state.teardowns, cluster).await;
    }
    let cluster = if cluster.has_finalizer() {
        cluster
    } else {
        let finalizer = names::CLUSTER_FINALIZER;
        match finalizers::set(&ctx.client, &cluster, finalizer, true).await? {
            Some(stored) => stored,
            None => return Ok(None),
        }
    };
    let cluster = match recreate_all(ctx, &cluster).await {
        Ok(written) => written,
        Err(error) => {
            tracing::warn!(cluster = name, %error, "failed to recreate the TalosMachine of a canceled removal; retrying");
            cluster
        }
    };
    let machines = crate::probe::machines::current(ctx, &namespace, &name).await?;
    let mut machines: Vec<_> = machines.into_iter().map(Arc::unwrap_or_clone).collect();
    machines.extend(taken_back(&cluster, &machines));
    let ((observation, credentials), restored, checks) = tokio::join!(
        look(ctx, &cluster, &machines),
        Box::pin(RestoreCheck::read(ctx, &cluster, &machines)),
        Box::pin(health_checks::status(ctx, &cluster, &machines))
    );
    let restored = restored?;
    let followed = Box::pin(overrides::follow(ctx, &cluster)).await;
    let talosconfig = ctx.credentials.talos(&cluster).await.ok();
    let lease = ctx.lease(&namespace, &name).get().await.ok().flatten();
    let vanished = abandoned::sweep(ctx, &cluster, &machines, lease.as_ref()).await;
    let members = observation.as_ref().and_then(Observation::members);
    let duplicate = members.and_then(|members| duplicate_of(&clusters, &cluster, members));
    let seen_machines = abandoned::machines_left(ctx, &cluster, &machines).await;
    let upgrade = Box::pin(UpgradeCheck::read(ctx, &cluster, &machines)).await?;
    let written = write(&ctx.client, &cluster, |status| {
        // Keep reporting an expired talosconfig until it is replaced.
        if let Some(config) = talosconfig {
            status.talosconfig_expires_at = Some(Time(config.expires_at));
            status.talosconfig_roles = roles(&config);
        }
        status.health_checks = checks;
        status.overrides = followed;
        restored.apply(status, &cluster);
        let split = observation.as_ref().and_then(|o| o.split.as_ref());
        restore::note_discarded(status, &machines, members, split);
        upgrade.apply(status, &cluster);
        let facts = Facts {
            cluster: &cluster,
            machines: &machines,
            observation: observation.as_ref(),
            credentials: credentials.as_deref(),
            lease: lease.as_ref(),
            left: Abandoned {
                cluster: &cluster,
                machines: &machines,
                vanished: vanished.as_slice(),
                seen_machines: &seen_machines,
            },
            duplicate,
        };
        fill(status, &facts);
    })
    .await?;
    restored.react(ctx, &cluster, &written).await;
    overrides::announce(ctx, &cluster, &written).await;
    // Abandoned removals are now recorded in status, so their lock can be cleared.
    let locks = || state.holders.locks();
    clear_vanished(ctx, locks, &cluster, &machines, lease.as_ref()).await;
    let changed = |of: &TalosCluster| of.condition(TRANSITIONING).map(|c| c.status);
    if changed(&written) != changed(&cluster) {
        activity::wake_removals(ctx, &namespace, &name);
    }
    Box::pin(upgrade.react(ctx, &cluster, &written)).await?;
    if let Err(error) = rollout::reboot_pending(ctx, &written, &machines).await {
        tracing::warn!(cluster = name, %error, "failed to create the reboot operation for pending configuration changes");
    }
    Ok(Some(ctx.settings.observe))
}

async fn look(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> (Option<Observation>, Option<String>) {
    let config = match ctx.credentials.talos(cluster).await {
        Ok(config) => config,
        Err(error) => return (None, Some(error.to_string())),
    };
    let mut observation =
        etcd::observe_with_quotas(ctx, &config, machines, History::of(Some(cluster))).await;
    let uid = cluster.metadata.uid.clone().unwrap_or_default();
    etcd::note(ctx, &uid, &mut observation).await;
    let refused = observation.credentials_refused.clone();
    if refused.is_some() {
        ctx.credentials.forget_talos(cluster).await;
    }
    let is_too_weak = !cluster.is_observed() && Ability::Manage.is_denied_by(&config.roles);
    let too_weak = is_too_weak.then(|| {
        format!(
            "the talosconfig has only the roles {}, but Manage mode needs os:admin. Replace the talosconfig, or set spec.mode to Observe",
            roles(&config).join(", ")
        )
    });
    (Some(observation), refused.or(too_weak))
}

fn roles(config: &TalosConfig) -> Vec<String> {
    bounded(config.roles.iter().map(String::as_str))
}

struct Facts<'f> {
    cluster: &'f TalosCluster,
    machines: &'f [TalosMachine],
    observation: Option<&'f Observation>,
    credentials: Option<&'f str>,
    lease: Option<&'f LeaseRecord>,
    left: Abandoned<'f>,
    duplicate: Option<String>,
}

impl Facts<'_> {
    fn split(&self) -> Option<&Split> {
        self.observation?.split.as_ref()
    }
}

fn count(n: usize) -> i32 {
    i32::try_from(n).unwrap_or(i32::MAX)
}

fn fill(status: &mut TalosClusterStatus, facts: &Facts<'_>) {
    let generation = facts.cluster.metadata.generation;
    let now = time::now();
    let counts = |declared, has_role: fn(&TalosMachine) -> bool| {
        let approved = facts.machines.iter().filter(|m| has_role(m));
        RoleCounts {
            declared,
            approved: count(approved.clone().count()),
            healthy: count(approved.filter(|m| m.is(READY)).count()),
        }
    };
    status.agent_version = Some(concat!("v", env!("CARGO_PKG_VERSION")).to_owned());
    let declared = facts.cluster.spec.control_plane.count;
    status.control_planes = Some(counts(Some(declared), counts_as_approved));
    status.workers = Some(counts(None, |m| !m.is_control_plane() && m.spec.approved));
    if let Some(observation) = facts.observation {
        status.etcd = Some(etcd_status(observation, status.etcd.as_ref(), now));
    }
    // Once the cluster is at rest, any holder has expired, and no work takes the lock over.
    status.lock = facts
        .lease
        .filter(|_| !facts.cluster.is_at_rest())
        .and_then(|lease| lock_status(lease, facts.cluster));
    abandoned::keep(status, &facts.left, now);

    let members = facts.observation.and_then(Observation::members);
    let stable = ichor_rules::count::stable_count(facts.machines);
    let transition = transitioning(stable, members);
    let is_transitioning = transition.is_some().into();
    let (reason, message) = transition.unwrap_or_else(|| {
        let size = text::count(stable, "approved control plane");
        let reason = TransitioningReason::StableControlPlaneCount;
        (reason, format!("the cluster has {size}"))
    });
    let all = &mut status.conditions;
    Conditions(all, generation).set(TRANSITIONING, is_transitioning, reason, &message);

    let (healthy, reason, message) = health(status, facts, members);
    let all = &mut status.conditions;
    Conditions(all, generation).set(HEALTHY, healthy, reason, &message);
    let (reason, message) = if let Some(why) = facts.credentials {
        (ClusterReason::CredentialsInvalid, why.to_owned())
    } else if !facts.machines.iter().any(counts_as_approved) {
        let message = "no control plane is approved yet";
        (ClusterReason::NoMachines, message.to_owned())
    } else if let Some(split) = facts.split().filter(|split| split.trusted().is_empty()) {
        (ClusterReason::MultipleEtcdClusters, split.to_string())
    } else if members.is_none() {
        without_list(status, facts.observation)
    } else {
        let message = "etcd is reachable and has a leader";
        (ClusterReason::AllHealthy, message.to_owned())
    };
    let ready = (reason == ClusterReason::AllHealthy).into();
    let all = &mut status.conditions;
    Conditions(all, generation).set(READY, ready, reason, &message);
}

fn etcd_status(
    observation: &Observation,
    before: Option<&EtcdStatus>,
    now: Timestamp,
) -> EtcdStatus {
    match &observation.live {
        LiveEtcd::Listed(members) => EtcdStatus {
            members: members
                .all
                .iter()
                .map(|m| {
                    let id = names::format_etcd_id(m.listed.id);
                    let healthy = m.healthy_voter();
                    let old = before.and_then(|b| b.members.iter().find(|b| b.id == id));
                    let since = old.and_then(|old| old.unhealthy_since.clone());
                    EtcdMemberStatus {
                        database: observation
                            .database(m.listed.id, old.and_then(|old| old.database)),
                        name: m.listed.name.clone(),
                        peer_urls: m.listed.peer_urls.clone(),
                        machine: m.machine.clone(),
                        learner: m.listed.learner,
                        started: m.listed.started(),
                        healthy,
                        unhealthy_since: if healthy || m.health == Health::Unknown {
                            None
                        } else {
                            since.or(Some(Time(now)))
                        },
                        message: match &m.health {
                            Health::Healthy => String::new(),
                            Health::Unhealthy(why) => one_line(why, MESSAGE),
                            Health::Unknown => "no TalosMachine matches this member".to_owned(),
                        },
                        id,
                    }
                })
                .collect(),
            leader: members
                .leader
                .and_then(|id| members.by_id(id))
                .map(|m| m.listed.name.clone()),
            voters: count(members.voters().count()),
            healthy: count(members.voters().filter(|m| m.healthy_voter()).count()),
            learners: count(members.joining().count()),
            alarms: members
                .alarms
                .iter()
                .map(|alarm| EtcdAlarm {
                    member_id: names::format_etcd_id(alarm.member_id),
                    alarm: alarm.kind,
                })
                .collect(),
            cluster_id: None,
            message: String::new(),
            observed_at: Some(Time(now)),
        },
        LiveEtcd::NoList {
            endpoints,
            no_leader_for_long,
        } => {
            let mut status = before.cloned().unwrap_or_default();
            for member in &mut status.members {
                member.healthy = false;
                member.unhealthy_since.get_or_insert(Time(now));
            }
            status.healthy = 0;
            status.leader = None;
            status.message = format!(
                "{}: {}",
                if *no_leader_for_long {
                    "etcd has lost quorum and has no reachable leader"
                } else {
                    "etcd's members cannot be listed"
                },
                answers(endpoints)
            );
            status.observed_at = Some(Time(now));
            status
        }
    }
}

fn lock_status(lease: &LeaseRecord, cluster: &TalosCluster) -> Option<LockStatus> {
    let held = lease.held_by()?;
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let time = |text: &Option<String>| text.as_deref().and_then(|t| t.parse::<Timestamp>().ok());
    let (holder, operation) = match Holder::parse(held, namespace) {
        Some(holder) => {
            let work = holder.operation;
            let operation = format!("{} of {} {}", work.purpose, work.kind, work.name);
            (holder.instance, operation)
        }
        None => (String::new(), held.to_owned()),
    };
    Some(LockStatus {
        holder,
        operation,
        since: time(&lease.acquire_time).map(Time),
        until: time(&lease.renew_time)
            .zip(lease.duration)
            .and_then(|(renewed, lasts)| renewed.checked_add(lasts).ok())
            .map(Time),
    })
}

/// The reason and the message to report when etcd's members cannot be listed.
fn without_list(
    status: &TalosClusterStatus,
    observation: Option<&Observation>,
) -> (ClusterReason, String) {
    let reason = match observation.map(|o| &o.live) {
        Some(LiveEtcd::NoList {
            no_leader_for_long: true,
            ..
        }) => ClusterReason::QuorumLost,
        _ => ClusterReason::EtcdUnreachable,
    };
    let message = status.etcd.as_ref().map(|etcd| etcd.message.clone());
    (reason, message.unwrap_or_default())
}

fn health(
    status: &TalosClusterStatus,
    facts: &Facts<'_>,
    members: Option<&Members>,
) -> (ConditionStatus, ClusterReason, String) {
    let bad = |reason, message: String| (ConditionStatus::False, reason, message);
    if let Some(split) = facts.split() {
        return bad(ClusterReason::MultipleEtcdClusters, split.to_string());
    }
    if let Some(why) = &facts.duplicate {
        return bad(ClusterReason::DuplicateCluster, why.clone());
    }
    if let Some(abandoned) = status.abandoned.first() {
        return bad(ClusterReason::AbandonedRemoval, abandoned.message.clone());
    }
    if let Some(again) = status.not_wiped.iter().find(|n| n.seen_again_at.is_some()) {
        return bad(
            ClusterReason::NotWipedSeenAgain,
            format!(
                "machine {} was removed without a wipe and is running again at {}",
                again.machine, again.address
            ),
        );
    }
    let Some(members) = members else {
        if let Some(why) = facts.credentials {
            let reason = ClusterReason::CredentialsInvalid;
            return (ConditionStatus::Unknown, reason, why.to_owned());
        }
        let (reason, message) = without_list(status, facts.observation);
        return bad(reason, message);
    };
    let contested = facts.observation.map_or(&[][..], |o| &o.contested);
    let unknown: Vec<String> = members
        .all
        .iter()
        .filter(|m| m.machine.is_none())
        .filter(|m| contested.iter().all(|c| c.member_id != m.listed.id))
        .map(|m| {
            let hint = facts
                .machines
                .iter()
                .find(|machine| !machine.spec.approved && listens_at(&m.listed, machine));
            match hint.and_then(|m| m.metadata.name.as_deref()) {
                Some(name) => format!(
                    "{} at the address of TalosMachine {name}, which is not approved",
                    m.listed
                ),
                None => format!("{} ({})", m.listed, m.listed.peer_urls.join(" ")),
            }
        })
        .chain(contested.iter().map(ToString::to_string))
        .collect();
    if !unknown.is_empty() {
        return bad(
            ClusterReason::UnknownMember,
            format!(
                "these etcd members do not match exactly one TalosMachine: {}. \
                 This blocks the removal of healthy control planes. \
                 Approve the member's TalosMachine, or annotate that TalosMachine with {}=ID",
                unknown.join("; "),
                names::ETCD_MEMBER_ID
            ),
        );
    }
    let voters: Vec<&Member> = members.voters().collect();
    if voters.iter().any(|m| !m.healthy_voter()) {
        let mut message = why_unhealthy(&voters);
        if let Some(end) = end_alarms(members) {
            message = format!("{message}. {end}");
        }
        return bad(ClusterReason::EtcdUnhealthy, message);
    }
    let size = text::count(voters.len(), "voting member");
    let message = format!("etcd is healthy with {size}");
    (ConditionStatus::True, ClusterReason::AllHealthy, message)
}
