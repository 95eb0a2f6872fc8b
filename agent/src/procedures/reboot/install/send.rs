//! The Talos calls of an installation.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::IntentStep;
use ichor_api::installation::Installation;
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::Permit;
use ichor_talos::lifecycle::{InstallerExit, InstallerRun};
use ichor_talos::{ApplyMode, CallError, TalosClient};

use super::decide::InstallStep;
use crate::engine::clearance::Clearance;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::procedures::reboot::State;
use crate::procedures::reboot::decide::Step;
use crate::procedures::reboot::observe::Observed;
use crate::procedures::reboot::send::{address, confirm};
use crate::runtime::context::Context;
use crate::runtime::errors::without_configuration;

pub struct Install;

impl Request for Install {
    type State = State;
    type Observed = Observed;
    /// The connection, the record of the installation, and the interval between reads of the log.
    type Ready = (TalosClient, Installation, Duration);
    type Response = InstallerExit;

    fn step(&self, _: &Observed) -> IntentStep {
        IntentStep::Install
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        observed.machine.as_ref()
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, status: &mut TalosMachineStatus) {
        address(before, intent);
        status.installation = Some(before.install.planned.clone());
    }

    fn withdraw(before: &Observed, _: &Unsent, status: &mut TalosMachineStatus) {
        status.installation = before.installation().cloned();
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let (now, client) = confirm(ctx, run, before, Step::Install(InstallStep::Install)).await?;
        let image = &before.install.planned.resolved_image;
        let ready = match client {
            Ok(_) if now.install.planned.resolved_image != *image => {
                Err(Unsent::Changed("the image has changed".to_owned()))
            }
            client => {
                client.map(|client| (client, before.install.planned.clone(), ctx.settings.retry))
            }
        };
        Ok((now, ready))
    }

    fn clearance<'o>(_: &Observed, now: &'o Observed) -> Clearance<'o> {
        now.checked.as_ref().into()
    }

    async fn call(
        (client, record, interval): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<InstallerExit, CallError> {
        tokio::select! {
            biased;
            exit = client.install(permit, &record.resolved_image, timeout) => exit,
            exit = Box::pin(logged_exit(&client, &record, interval)) => Ok(exit),
        }
    }
}

/// Waits for the installer's result to appear in the log. If the response is lost, other requests
/// can push that result out of the log before the call times out.
async fn logged_exit(
    talos: &TalosClient,
    record: &Installation,
    interval: Duration,
) -> InstallerExit {
    loop {
        tokio::time::sleep(interval).await;
        if matches!(talos.is_installing().await, Ok(false))
            && let Ok(log) = talos.installer_log().await
            && let InstallerRun::Started {
                image,
                exit_code: Some(code),
            } = log.run_since(&record.log_cursor)
            && image == record.resolved_image
        {
            // The response may be on its way, and also has the installer's output.
            tokio::time::sleep(interval / 6).await;
            return InstallerExit {
                code,
                output: String::new(),
            };
        }
    }
}

pub struct PinImages;

impl Request for PinImages {
    type State = State;
    type Observed = Observed;
    type Ready = (TalosClient, (String, String));
    /// Another client's configuration, if the call overwrote one.
    type Response = Option<String>;

    fn step(&self, _: &Observed) -> IntentStep {
        IntentStep::PinImages
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        observed.machine.as_ref()
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, _: &mut TalosMachineStatus) {
        address(before, intent);
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let (now, client) = confirm(ctx, run, before, Step::Install(InstallStep::Pin)).await?;
        let pins = now
            .install
            .pins
            .clone()
            .ok_or_else(|| Unsent::Changed("the images are pinned already".to_owned()));
        Ok((now, client.and_then(|client| Ok((client, pins?)))))
    }

    fn clearance<'o>(_: &Observed, now: &'o Observed) -> Clearance<'o> {
        now.checked.as_ref().into()
    }

    async fn call(
        (client, (base, text)): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<Option<String>, CallError> {
        client
            .reconfigure(permit, &base, &text, ApplyMode::Now, timeout)
            .await
            .map_err(without_configuration)
    }
}
