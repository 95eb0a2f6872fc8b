//! The Talos reads and calls of a handover.
//!
//! Cloud addresses and those in `interfaces[].vlans` are not handed over, and only Talos 1.13 and 1.14 are supported.
//! The revert of a failed change skips the handover. Before a reboot or a kubelet restart, Talos releases the address
//! itself.

use std::marker::PhantomData;
use std::net::IpAddr;
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::api_server::Handover;
use ichor_api::conditions::IntentStep;
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::Permit;
use ichor_talos::{ApplyMode, CallError, TalosClient};
use kube::ResourceExt as _;

use crate::engine::clearance::Clearance;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::errors::without_configuration;
use crate::runtime::requests::reread;

/// Long enough for Talos' controllers to release the address. The machine then rejoins the election last.
const TRIAL: Duration = Duration::from_secs(3);

/// A machine's configurations and virtual IPs. It contains keys, so it has no `Debug`.
pub struct Live {
    talos: TalosClient,
    pub boot_id: String,
    pub active: String,
    /// Absent until the first write after a boot.
    pub persistent: Option<String>,
    has_changed: bool,
    pub addresses: Vec<IpAddr>,
}

impl Live {
    /// Returns `None` unless the recorded machine responds.
    pub async fn read(ctx: &Context, machine: &TalosMachine) -> Option<Self> {
        let cluster = ctx.watched_cluster(&machine.namespace()?, &machine.spec.cluster_ref.name)?;
        let config = ctx.credentials.talos(&cluster).await.ok()?;
        let talos = ctx.connect(&config, &machine.spec.address).ok()?;
        let addresses = talos.virtual_ips().await.ok()?;
        let (active, persistent) = Box::pin(talos.configurations()).await.ok()?;
        let boot_id = talos.boot_id().await.ok()?;
        let has_changed = talos.has_changed().await.ok()?;
        (Some(talos.identity().await.ok()?) == machine.identity().node_id).then_some(Self {
            talos,
            boot_id,
            active,
            persistent,
            has_changed,
            addresses,
        })
    }

    /// Whether the machine has neither a trial nor a staged configuration.
    pub fn is_settled(&self) -> bool {
        self.persistent
            .as_ref()
            .map_or(!self.has_changed, |text| *text == self.active)
    }

    /// Whether another client has staged a change since the configuration had the digest `original`.
    pub fn has_staged_change(&self, original: &str) -> bool {
        self.persistent
            .as_ref()
            .is_some_and(|text| *text != self.active && super::digest(text) != original)
    }
}

/// The trial, or the write that restores the original setting. `S` is the calling procedure's state.
pub struct Apply<S> {
    seen: Live,
    text: String,
    /// The record that the trial begins.
    begins: Option<Handover>,
    state: PhantomData<S>,
}

impl<S> Apply<S> {
    pub fn new(seen: Live, text: String, begins: Option<Handover>) -> Self {
        Self {
            seen,
            text,
            begins,
            state: PhantomData,
        }
    }
}

impl<S: Send + Sync> Request for Apply<S> {
    type State = S;
    type Observed = TalosMachine;
    type Ready = (Live, String, ApplyMode);
    /// Another client's configuration, if the call overwrote one.
    type Response = Option<String>;

    fn step(&self, _: &TalosMachine) -> IntentStep {
        if self.begins.is_some() {
            IntentStep::MoveVirtualIP
        } else {
            IntentStep::RestoreVirtualIP
        }
    }

    fn machine(observed: &TalosMachine) -> Option<&TalosMachine> {
        Some(observed)
    }

    fn begin(&self, _: &TalosMachine, intent: &mut Intent, status: &mut TalosMachineStatus) {
        intent.boot_id = Some(self.seen.boot_id.clone());
        if let Some(record) = &self.begins {
            status.handover = Some(Box::new(record.clone()));
        }
    }

    fn withdraw(before: &TalosMachine, _: &Unsent, status: &mut TalosMachineStatus) {
        status.handover = before.handover().cloned().map(Box::new);
        // The earlier intent keeps other work from using the configuration.
        status.intent = before.intent().cloned();
    }

    async fn recheck(
        &self,
        ctx: &Context,
        _: &mut Run<S>,
        before: &TalosMachine,
    ) -> Rechecked<TalosMachine, Self::Ready> {
        let now = reread(&ctx.reader, before).await?.ok_or(PassError::Gone)?;
        let live = Live::read(ctx, &now).await.filter(|live| {
            now.handover().is_some()
                && live.boot_id == self.seen.boot_id
                && (&live.active, &live.persistent) == (&self.seen.active, &self.seen.persistent)
        });
        let mode = if self.begins.is_some() {
            ApplyMode::Try(TRIAL)
        } else {
            ApplyMode::Now
        };
        let ready = live.map(|live| (live, self.text.clone(), mode));
        let changed = || Unsent::Changed("the machine has changed".to_owned());
        Ok((now, ready.ok_or_else(changed)))
    }

    fn clearance<'o>(_: &TalosMachine, _: &'o TalosMachine) -> Clearance<'o> {
        Clearance::NoNewRestart
    }

    async fn call(
        (live, text, mode): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<Option<String>, CallError> {
        let base = live.persistent.as_ref().unwrap_or(&live.active);
        live.talos
            .reconfigure(permit, base, &text, mode, timeout)
            .await
            .map_err(without_configuration)
    }
}
