//! Reads everything that one pass decides by.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_api::conditions::ConfigurationReason;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, names};
use ichor_rules::configuration::{
    self, Effect, Plan, Said, Trial, changes, hidden, is_in_between, is_of, is_sealed, on_record,
    plan,
};
use ichor_rules::etcd::Member;
use ichor_rules::reader::ReadError;
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use ichor_talos::proto::specs::VolumePhase;
use jiff::Timestamp;
use kube::core::PartialObjectMeta;
use serde_json::Value;

use super::next::Snapshot;
use super::trial::{Verdict, assess};
use super::turn::{ahead, runs_elsewhere, told};
use super::{REVERT_STEP, operation, waits_for};
use crate::context::Context;
use crate::etcd::{self, Observation};
use crate::operation::GatherError;
use crate::operation::facts::{NodeFact, TargetFact};
use crate::operation::intent::intent_facts;
use crate::operation::memory::{Lasting, Memory};
use crate::operation::probe::{look, node_fact};
use crate::removal::Key;
use crate::removal::gather::ever_listed;
use crate::seal;

/// One pass' facts, and what the performer needs to act on them.
pub(super) struct Gathered {
    pub snapshot: Snapshot,
    pub machine: TalosMachine,
    /// The connection over which the machine was looked at, and the configuration that it boots with.
    pub talos: Option<(TalosClient, String)>,
    /// Whether the plan reverts a failing trial.
    pub reverts: bool,
    /// Whether the plan has the machine's secrets sealed.
    pub is_sealed: bool,
    /// Whether its patches say more, which failed on another machine.
    pub is_kept_from_it: bool,
    /// In how long the patches count as settled.
    pub settles_in: Option<Duration>,
}

/// Reads everything for one pass.
pub(super) async fn gather(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
) -> Result<Gathered, GatherError> {
    let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    let cluster = ctx
        .reader
        .get::<TalosCluster>(&key.namespace, &key.cluster)
        .await?;
    let is_it = |m: &&TalosMachine| m.metadata.uid.as_ref() == Some(&key.uid);
    let machine = machines.iter().find(is_it).cloned();
    let machine = machine.filter(|machine| !machine.is_being_deleted());
    let machine = machine.ok_or(GatherError::Gone)?;
    let cluster = cluster.filter(|cluster| !cluster.is_being_deleted());
    let cluster = cluster.ok_or(GatherError::Gone)?;
    // Where their kind is gone this fails, and the machines keep what they run.
    let none = Some("metadata.name=none");
    let kind: Result<Vec<TalosConfigPatch>, ReadError> =
        ctx.reader.list(&key.namespace, none).await;
    if kind.as_ref().is_err_and(ReadError::is_undefined) {
        // What was so before counts for nothing when it comes back.
        memory.settled = None;
    }
    kind?;
    let patches = ctx.patches().ok_or(GatherError::Gone)?;
    let others: Vec<&TalosMachine> = machines.iter().collect();
    let wanted = configuration::due(&patches, &machine, &others);

    let now = ctx.clock.now();
    let said = format!("{wanted:?}");
    let settled = memory.settled.take().filter(|(before, _)| *before == said);
    let since = memory.settled.insert(settled.unwrap_or((said, now))).1;
    let configuration = cluster.spec.configuration.as_ref();
    let settle = configuration.and_then(|c| c.settle.as_deref());
    let settle = settle.and_then(|text| crate::settings::duration(text).ok());
    let of_cluster = |said: &Said| {
        let namespace = said.patch.metadata.namespace.as_ref();
        namespace == Some(&key.namespace) && said.patch.spec.cluster_ref.name == key.cluster
    };
    let settle = settle.unwrap_or(if patches.iter().any(of_cluster) {
        ctx.settings.configuration_settle
    } else {
        // All at once: their kind may have been created anew, and Git brings them back.
        ctx.settings.return_wait
    });
    let settles_in = settle.saturating_sub(now.saturating_sub(since));

    let mut status = machine.status.clone().unwrap_or_default();
    let conflict = machine.conflict();
    if conflict.is_some()
        && conflict.as_deref() == machine.annotation(names::OVERWRITE_CONFIGURATION)
    {
        let entries = &mut status.configuration;
        for own in entries.iter_mut() {
            let is_wanted = wanted.keys().any(|entry| is_of(own, entry));
            // Their document has ours in it, and is none of before.
            if is_wanted
                && own.state == EntryState::Conflict
                && own.is_document()
                && own.found.is_some()
            {
                own.state = EntryState::Sending;
                own.replaces.extend(own.found.take());
            }
        }
        entries.retain(|own| own.state != EntryState::Conflict);
    }
    let credentials = ctx.credentials.talos(&cluster).await;
    let (config, refused) = match credentials {
        Ok(config) => (Some(config), None),
        Err(error) => (None, Some(error)),
    };
    let deadline = ctx.settings.etcd_deadline;
    let ((target, talos), observation) = tokio::join!(
        look(ctx, &machine, config.as_deref(), refused.as_ref(), false),
        async {
            let config = config.as_ref().filter(|_| machine.is_control_plane())?;
            let known = with_taken_back(&cluster, &machines);
            Some(etcd::observe(config, &known, ever_listed(Some(&cluster)), None, deadline).await)
        }
    );
    let node = match ctx.credentials.kubernetes(&cluster).await {
        Ok(client) => node_fact(&client, &machine, &target).await,
        Err(error) => NodeFact::Unknown {
            why: error.to_string(),
        },
    };
    let recorded = machine.identity();
    let said = wanted.values().map(|(value, _)| value);
    let given = status.configuration.iter().map(|own| &own.value);
    // With every look from the first one on, so that the last before a call sees the same.
    let seal = if ctx.key.get().is_some() || said.chain(given).any(|value| is_sealed(value)) {
        seal::key(ctx).await.map(Some)
    } else {
        Ok(None)
    };
    let (mut blocked, mut base, mut before_trial) = (None, None, None);
    let mut is_ill = true;
    let (mut plan, well) = match (&target, &talos) {
        (TargetFact::Answers(answer), Some(talos))
            if recorded.node_id.as_ref() == Some(&answer.node_id) =>
        {
            let found = talos.configurations().await;
            let found = found.map_err(|error| format!("its configuration cannot be read: {error}"));
            let is_told = matches!(&found, Ok((_, Some(_))));
            let sealed = found.and_then(|(mut active, persistent)| {
                let persistent = persistent.unwrap_or_else(|| active.clone());
                // What somebody else wrote was lost by our call, and is laid under ours.
                let overwritten = memory.overwritten.as_ref();
                let theirs = overwritten.filter(|(ours, _)| *ours == persistent);
                let boots = theirs.map_or(&persistent, |(_, theirs)| theirs).clone();
                if active == persistent {
                    active.clone_from(&boots);
                }
                let of = |text: &str| match seal.clone()? {
                    Some(seal) => hidden(text, seal)
                        .ok_or_else(|| "its configuration cannot be read".to_owned()),
                    None => Ok(text.to_owned()),
                };
                Ok((of(&active)?, of(&boots)?, persistent))
            });
            let plan = match sealed {
                Ok((active, text, persistent)) => {
                    let is_tried = !is_told && talos.has_changed().await.unwrap_or(true);
                    if is_tried || is_in_between(&active, &text, &status.configuration) {
                        blocked = Some("it runs with another configuration than it would boot with: somebody tries or has staged a change. This goes on by itself when that is over, with its next boot at the latest".to_owned());
                    }
                    base = Some(persistent);
                    before_trial = Some(text.clone());
                    let recorded = &status.configuration;
                    let mut plan = plan(recorded, &wanted, &active, &text, &answer.boot_id);
                    let ours = memory.overwritten.as_ref().map(|(ours, _)| ours);
                    let is_lost = ours.is_some() && ours == base.as_ref();
                    if let Ok(plan) = &mut plan {
                        if plan.effect == Effect::Tried && (is_lost || !is_told) {
                            // What a machine goes back to is written first, and told only then. It has nothing of ours yet.
                            plan.effect = if is_lost {
                                Effect::Live
                            } else {
                                Effect::AtBoot
                            };
                            (plan.text, plan.arrived) = (Some(text), false);
                            plan.entries.clone_from(recorded);
                        } else if is_lost {
                            // Theirs comes back also where nothing of ours is to be laid on it.
                            plan.text.get_or_insert(text);
                        }
                    }
                    plan
                }
                Err(why) => Err(why),
            };
            // Talos says itself whether the programs run whose arguments change.
            let judged = plan.as_ref().is_ok_and(|plan| {
                let mut all = plan.entries.iter().chain(&status.configuration);
                all.any(restarts_one)
            });
            let well = if !answer.running {
                Err(format!("it is at stage {}", answer.stage))
            } else if judged && !answer.lacks.is_empty() {
                Err(answer.lacks.clone())
            } else if !matches!(&node, NodeFact::Present { ready: true, .. }) {
                Err("its Node is not seen to be Ready".to_owned())
            } else {
                let members = observation.as_ref().and_then(Observation::members);
                let own = |m: &&Member| m.machine.as_ref() == machine.metadata.name.as_ref();
                let own = members.and_then(|members| members.all.iter().find(own));
                is_ill = machine.is_control_plane() && !own.is_some_and(Member::healthy_voter);
                if machine.is_control_plane() {
                    all_vote(observation.as_ref())
                } else {
                    Ok(())
                }
            };
            let well = match &plan {
                Ok(plan) if well.is_ok() => match finds_all(talos, plan, memory).await {
                    Ok(()) if plan.arrived => has_volumes(talos, &status.configuration).await,
                    found => found,
                },
                _ => well,
            };
            (plan, well)
        }
        (TargetFact::Answers(_), _) => {
            let why = "another machine answers at its address: correct spec.address".to_owned();
            (Err(why.clone()), Err(why))
        }
        _ => {
            let why = "its Talos API does not answer".to_owned();
            (Err(why.clone()), Err(why))
        }
    };
    let tries = plan.as_ref().is_ok_and(|plan| plan.trial == Trial::Runs);
    let healthy = tries.then_some(well.is_ok());
    let verdict = assess(&mut memory.lasting, &ctx.settings, healthy, ctx.clock.now());
    // A revert applies the boot configuration, which would activate somebody else's staged change.
    let reverts = verdict == Some(Verdict::Revert) && blocked.is_none();
    if let Ok(plan) = &mut plan {
        if reverts {
            // The entries stay `Tried` until the machine is healthy again, as when Talos reverts them.
            plan.entries.clone_from(&status.configuration);
            (plan.trial, plan.text) = (Trial::Over, before_trial);
        }
        match &status.intent {
            Some(sent) if sent.step == REVERT_STEP => plan.arrived = plan.trial == Trial::None,
            Some(sent) => {
                let trial = ctx.settings.configuration_trial;
                let ends = sent.deadline.0 + trial.saturating_sub(ctx.settings.reset_deadline);
                memory.untried |= Timestamp::now() < ends && !plan.arrived;
            }
            None => {}
        }
    }
    let mut given = on_record(&machine).iter();
    let given = given.any(ConfigurationEntry::is_open);
    let sends = plan.as_ref().map(|plan| plan.entries.as_slice());
    let mut sends = sends.unwrap_or_default().iter().filter(|e| e.is_open());
    let news = changes(&wanted, &status.configuration);
    let first = ahead(&machine, &news, &patches, &others).map(waits_for);
    let ill = well.clone().err();
    // What makes a machine ill is changed on it, or taken back, all the same.
    let mends = sends.all(|entry| {
        let mut own = status.configuration.iter();
        own.any(|own| own.is_of(entry)) && (is_ill || entry.state == EntryState::TakenBack)
    });
    let takes_back = plan.as_ref().is_ok_and(|plan| {
        let mut own = status.configuration.iter().filter(|own| own.is_open());
        let open = |own: &ConfigurationEntry| {
            let mut new = plan.entries.iter();
            new.any(|new| new.is_open() && new.is_of(own))
        };
        own.any(open)
    });
    let blocked = blocked
        .or(first)
        .or(ill.clone().filter(|_| !given && !mends));
    let sent = plan.as_ref().ok().and_then(|plan| plan.text.as_ref());
    // What made it ill is taken back without a wait.
    let settled = settles_in.is_zero() || (ill.is_some() && takes_back);
    let is_trial = plan.as_ref().is_ok_and(|plan| plan.trial != Trial::None);
    let is_old = settled
        && !is_trial
        && sent.is_some()
        && blocked.is_none()
        && !are_there(ctx, &machine, &patches).await?;
    let blocked = blocked.or(is_old.then(|| "the patches have changed a moment ago, or one of them is of another release and cannot be read (the agent's log names it)".to_owned()));
    let refused = memory.refused.as_ref().filter(|(text, at, _)| {
        sent == Some(text) && ctx.clock.now().saturating_sub(*at) < ctx.settings.return_wait
    });
    let refused = refused.map(|(.., why)| why.clone());

    let mut open = status.configuration.iter().filter(|own| own.is_open());
    // The programs of two control planes never start anew at the same time.
    let known = open.all(|own| {
        !(machine.is_control_plane() && restarts_one(own)) && runs_elsewhere(own, &machine, &others)
    });
    let now = ctx.clock.now();
    let waited = memory
        .lasting
        .note(&Lasting::Away, given && ill.is_some(), now);
    let had = memory.lasting.note(&Lasting::Configured, given, now);
    let watch = ctx.settings.configuration_watch.min(settle);
    let watched = watch.saturating_sub(had.unwrap_or_default());
    let own = operation(key).to_string();
    let ours = status
        .intent
        .as_ref()
        .is_some_and(|intent| intent.operation == own);
    let intent = intent_facts(ctx, &machine, memory, now).await?;
    Ok(Gathered {
        snapshot: Snapshot {
            recorded: status.configuration,
            plan,
            settled,
            intent: intent.map(|facts| (facts, ours)),
            blocked,
            refused,
            lock_held: memory.holds_lock(),
            well,
            // So it was also for the leader before.
            waited: if !tries && told(&machine) == Some(ConfigurationReason::NotWell) {
                ctx.settings.return_wait
            } else {
                waited.unwrap_or_default()
            },
            patience: ctx.settings.return_wait,
            watched: match verdict {
                Some(Verdict::KeepIn(left)) => left,
                _ if known => Duration::ZERO,
                _ => watched,
            },
        },
        is_kept_from_it: wanted != configuration::wanted(&patches, &machine),
        machine,
        talos: talos.zip(base),
        reverts,
        is_sealed: matches!(seal, Ok(Some(_))),
        settles_in: Some(settles_in).filter(|left| !left.is_zero()),
    })
}

/// Whether the patches of `machine` are still as they were `watched`: a watch may be silent for minutes, and has none
/// that cannot be read.
async fn are_there(
    ctx: &Context,
    machine: &TalosMachine,
    watched: &[Said],
) -> Result<bool, GatherError> {
    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let of = format!("spec.clusterRef.name={}", machine.spec.cluster_ref.name);
    let there: Vec<PartialObjectMeta<TalosConfigPatch>> =
        ctx.reader.list(namespace, Some(&of)).await?;
    let ids = there.iter().map(|patch| patch.metadata.uid.as_ref());
    let known = watched.iter().map(|said| said.patch.metadata.uid.as_ref());
    let is_read = ids.collect::<BTreeSet<_>>().is_subset(&known.collect());
    let is_same = |said: &Said| {
        let (old, name) = (&said.patch.metadata, said.patch.metadata.name.as_ref());
        let mut given = on_record(machine).iter();
        let is_of = old.namespace == machine.metadata.namespace
            && said.patch.spec.cluster_ref == machine.spec.cluster_ref
            && (said.reaches(machine) || given.any(|own| Some(&own.patch) == name));
        let mut there = there.iter().map(|patch| &patch.metadata);
        !is_of || there.any(|new| new.uid == old.uid && new.generation == old.generation)
    };
    Ok(is_read && watched.iter().all(is_same))
}

/// Whether the machine finds names and the time with the network that it tries. It runs on without them, and does
/// not come back from its next boot.
async fn finds_all(talos: &TalosClient, plan: &Plan, memory: &mut Memory) -> Result<(), String> {
    let of = |kind| {
        let mut all = plan.entries.iter();
        all.find(|own| own.is_open() && own.map == kind)
    };
    let network = plan
        .entries
        .iter()
        .any(|own| own.is_open() && own.is_document());
    if !network {
        return Ok(());
    }
    let answers = talos
        .name_servers()
        .await
        .map_err(|error| error.to_string())?;
    let found = answers.is_empty() || answers.contains(&true);
    if plan.trial == Trial::None {
        memory.finds_names = found;
        return Ok(());
    }
    if !found && (memory.finds_names || of("ResolverConfig").is_some()) {
        return Err("none of its name servers answers it".to_owned());
    }
    // Taken back, it has what stood there before.
    let says = |own: &ConfigurationEntry| match own.patch.as_str() {
        "" => own.before.clone(),
        _ => Some(own.value.clone()),
    };
    let time = of("TimeSyncConfig").and_then(says);
    let time = time.and_then(|says| serde_json::from_str(&says).ok());
    let servers = time
        .as_ref()
        .and_then(|time: &Value| time["ntp"]["servers"].as_array());
    let servers = servers.into_iter().flatten().filter_map(Value::as_str);
    let servers: Vec<&str> = servers.collect();
    let asked = servers.iter().map(|server| talos.tells_time(server));
    let told = futures::future::join_all(asked).await;
    if !servers.is_empty() && !told.iter().any(Result::is_ok) {
        return Err(format!("it gets no time from {}", servers.join(", ")));
    }
    Ok(())
}

/// Whether the volumes are there that it was given last.
async fn has_volumes(talos: &TalosClient, given: &[ConfigurationEntry]) -> Result<(), String> {
    let given = given
        .iter()
        .filter(|own| own.is_open() && !own.patch.is_empty());
    let names = given.filter_map(|own| {
        let prefix = match own.map.as_str() {
            "UserVolumeConfig" => "u-",
            "RawVolumeConfig" => "r-",
            "ExistingVolumeConfig" => "e-",
            "SwapVolumeConfig" => "s-",
            _ => return None,
        };
        Some(format!("{prefix}{}", own.key))
    });
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    let volumes = talos.volume_statuses().await;
    let volumes = volumes.map_err(|error| error.to_string())?;
    for name in names {
        match volumes.iter().find(|volume| volume.id == name) {
            Some(volume) if volume.phase == VolumePhase::Ready => {}
            Some(volume) if !volume.error.is_empty() => {
                return Err(format!("Talos says of its volume {name}: {}", volume.error));
            }
            _ => return Err(format!("its volume {name} is not ready yet")),
        }
    }
    Ok(())
}

/// Whether a program of Talos' starts anew with it.
fn restarts_one(own: &ConfigurationEntry) -> bool {
    let is_of = |part| own.map.starts_with(part);
    own.is_open() && (is_of("cluster.") || is_of("machine.kubelet."))
}

fn all_vote(observation: Option<&Observation>) -> Result<(), String> {
    let members = observation.and_then(Observation::members);
    let members = members.ok_or_else(|| "etcd has no leader that answers".to_owned())?;
    let ill: Vec<&Member> = members.all.iter().filter(|m| !m.healthy_voter()).collect();
    if ill.is_empty() {
        Ok(())
    } else {
        Err(ichor_rules::etcd::why_unhealthy(&ill))
    }
}
