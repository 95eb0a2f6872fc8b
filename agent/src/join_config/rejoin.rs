//! Checks that a machine, or its replacement, can join before `kubectl ichor replace` removes it.
//!
//! The plugin requests the check with an annotation before it deletes the TalosMachine. The
//! removal repeats the check until its first irreversible call, because the Secret can change.
//!
//! Talos also validates the configuration in a dry run: on the machine itself, or on a healthy member with the same
//! role and minor version that runs no trial.

use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::{BlockedReason, READY};
use ichor_api::machine::RejoinCheck;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::{Check, Rule};
use ichor_talos::maintenance::meet;
use ichor_upgrade::running;
use kube::ResourceExt as _;

use crate::error::PassError;
use crate::join_config::prepare::{self, Error, PEER_ATTEMPTS};
use crate::probe::dry_run::{self, Verdict};
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::seal::redact_all;
use crate::status::write;

/// Blocks the removal of a machine that is meant to join again, but could not.
pub async fn rule(
    ctx: &Context,
    machine: &TalosMachine,
    cluster: &TalosCluster,
) -> Result<Option<Check>, PassError> {
    if !machine.consents(names::JOIN_AGAIN) || machine.is_past_leave() {
        return Ok(None);
    }
    let key = Key::of(machine);
    let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    let Err(error) = check(ctx, machine, cluster, &machines).await else {
        return Ok(None);
    };
    let name = machine.name_any();
    let message = format!("{name} is not wiped until it can rejoin the cluster: {error}");
    let reason = BlockedReason::CannotRejoin;
    Ok(Some(Check::wait(Rule::Rejoin, reason, None, message)))
}

/// Keeps `status.rejoinCheck` in step with its annotation, and returns the stored machine. Makes no
/// request unless the annotation has changed.
pub async fn answer(
    ctx: &Context,
    key: &Key,
    machine: TalosMachine,
) -> Result<TalosMachine, PassError> {
    let requested = machine.annotation(names::CHECK_REJOIN);
    let answered = machine
        .status
        .as_ref()
        .and_then(|s| s.rejoin_check.as_ref());
    if requested == answered.map(|check| check.token.as_str()) {
        return Ok(machine);
    }
    let mut result = None;
    if let Some(token) = requested {
        let checked = match key.read_cluster(ctx).await? {
            Some(cluster) => {
                let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
                let checked = check(ctx, &machine, &cluster, &machines).await;
                checked.map_err(|error| error.to_string())
            }
            None => Err("its TalosCluster does not exist".to_owned()),
        };
        let name = &key.name;
        result = Some(RejoinCheck {
            token: token.to_owned(),
            passed: checked.is_ok(),
            message: match checked {
                Ok(unchecked) => unchecked.unwrap_or_default().to_owned(),
                Err(cause) => one_line(&format!("{name} failed the join check: {cause}"), MESSAGE),
            },
        });
    }
    Ok(write(&ctx.client, &machine, |status| status.rejoin_check = result).await?)
}

/// What a passed check could not tell.
type Unchecked = Option<&'static str>;

async fn check(
    ctx: &Context,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<Unchecked, Error> {
    let credentials = ctx.credentials.talos(cluster).await?;
    let (address, deadline) = (&machine.spec.address, ctx.settings.etcd_deadline);
    let waits = machine.maintenance().is_some();
    // The agent presents its Talos credentials only to machines that it has adopted.
    let client = if machine.has_finalizer() && (!waits || machine.is_being_deleted()) {
        ctx.connect(&credentials, address).map_err(Error::Disks)?
    } else {
        meet(&ctx.network, address, deadline).await?.1
    };
    let prepared =
        prepare::configuration(ctx, machine, machines, cluster, &credentials, &client).await?;
    let minor = |m: &TalosMachine| running::talos(m).ok().map(|version| version.minor());
    let peers = machines.iter().filter(|m| {
        m.is(READY)
            && m.spec.role == machine.spec.role
            && minor(m) == minor(machine)
            && m.metadata.uid != machine.metadata.uid
    });
    let members = (!waits)
        .then_some(machine)
        .into_iter()
        .chain(peers.take(PEER_ATTEMPTS));
    for member in members.filter(|_| !cluster.is_observed()) {
        match Box::pin(dry_run::ask(ctx, &credentials, member, &prepared.text)).await {
            Verdict::Accepted => return Ok(None),
            Verdict::Rejected(error) => {
                let cause = redact_all(error, prepared.entries).to_string();
                return Err(Error::Rejected(member.name_any(), cause));
            }
            Verdict::NotChecked => {}
        }
    }
    Ok(Some(
        "whether Talos accepts the join configuration, because no member with this role and Talos version could be asked",
    ))
}
