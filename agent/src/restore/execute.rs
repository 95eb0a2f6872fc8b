//! Carries out a confirmed restore: wipe, bootstrap and confirm.
//!
//! The snapshot is uploaded to the first machine by name. A bootstrap with an unknown outcome is repeated only after two
//! minutes. The last step compares a new snapshot with the source, clears restored alarms, and waits until all machines
//! vote. It reboots the machines that have stopped trying to join.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::time::{Duration, Instant};

use futures::future::join_all;
use ichor_talos::{CallError, Partitions, ResetRequest, TalosClient, TalosConfig};
use jiff::Timestamp;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::database::{Database, SOURCE, UPLOAD};
use super::decide::{Step, decide, is_voter};
use super::error::{Error, Refusal, Result};
use super::journal::{Call, Entry, Intent, Log, Outcome, Target};
use super::observe::{Observed, connect, observe};
use super::{RestoreArgs, heading, members, source};
use crate::runtime::failpoint;
use crate::workstation::output::{Metered, detail};
use crate::workstation::pace::Pace;

const CALL_DEADLINE: Duration = Duration::from_secs(60);
/// How often one run repeats a step that has no effect.
const ATTEMPTS: usize = 5;

/// A machine of the plan, and the connection over which it was just observed.
struct Probe {
    target: Target,
    result: Result<(TalosClient, Observed), CallError>,
}

impl Probe {
    async fn new(config: &TalosConfig, target: Target) -> Self {
        let result = async {
            let client = connect(config, &target.address)?;
            observe(&client).await.map(|observed| (client, observed))
        };
        Self {
            result: result.await,
            target,
        }
    }

    fn reached(&self) -> Result<&(TalosClient, Observed), CallError> {
        self.result.as_ref().map_err(Clone::clone)
    }

    fn describe(&self) -> String {
        let state = match &self.result {
            Err(CallError::Unreachable(_)) => "unreachable".to_owned(),
            Err(error) => error.to_string(),
            Ok((_, seen)) if seen.is_stopping => "restarting".to_owned(),
            Ok((_, seen)) if seen.status.as_ref().is_some_and(|status| status.learner) => {
                "etcd is catching up".to_owned()
            }
            Ok((_, seen)) => format!("etcd is {}", seen.message),
        };
        format!("Waiting for {} ({state})", self.target.name)
    }
}

pub(super) struct Execution<'a> {
    args: &'a RestoreArgs,
    config: &'a TalosConfig,
    log: &'a mut Log,
    source: Database,
    /// The boot ID and time of each call of this run that may have taken effect.
    sent: BTreeMap<(Call, String), Vec<(String, Instant)>>,
    /// The boot of the first machine that has the snapshot.
    uploaded_to: Option<String>,
    /// The machines that could not be read when the restore resumed.
    unrescued: Vec<String>,
    repairs: usize,
    pace: Pace,
    heading: u8,
}

impl<'a> Execution<'a> {
    pub(super) fn new(
        args: &'a RestoreArgs,
        config: &'a TalosConfig,
        log: &'a mut Log,
        unrescued: Vec<String>,
    ) -> Result<Self> {
        let (plan, now) = (&log.progress.plan, Instant::now());
        let source = Database::reopen(&args.state.join(SOURCE), &plan.source_sha256)?;
        Database::reopen(&args.state.join(UPLOAD), &plan.upload_sha256)?;
        let mut sent = BTreeMap::new();
        // A second Bootstrap would interrupt a restore that an earlier run may have started.
        if let Some((boot_id, Outcome::Unknown)) = &log.progress.bootstrap {
            let key = (Call::Bootstrap, plan.machines[0].name.clone());
            sent.insert(key, vec![(boot_id.clone(), now)]);
        }
        Ok(Self {
            args,
            config,
            log,
            source,
            sent,
            uploaded_to: None,
            unrescued,
            repairs: 0,
            pace: Pace::new(args.timeout),
            heading: 4,
        })
    }

    /// Returns the revision of the snapshot that was restored.
    pub(super) async fn run(mut self) -> Result<i64> {
        if self.log.progress.bootstrap.is_none() {
            self.enter(5, "Wiping etcd");
        }
        loop {
            let progress = &self.log.progress;
            let targets = progress.plan.machines.iter().cloned();
            let probes = join_all(targets.map(|target| Probe::new(self.config, target)));
            let (probes, offline) =
                tokio::join!(probes, members::check_offline(self.config, &progress.plan));
            // Once the data is restored, an offline machine may be wiped and join.
            if !progress.is_data_confirmed {
                offline?;
            }
            let observed: Vec<_> = probes
                .iter()
                .map(|probe| Some(probe.result.as_ref().ok()?.1.clone()))
                .collect();
            let step = decide(progress, &observed, Timestamp::now().as_second())?;
            match self.execute(&step, &probes).await {
                Ok(()) if step == Step::Finish => return Ok(self.source.summary.revision),
                Err(error @ (Error::Talos(_) | Error::Stalled)) => {
                    self.pace.report(format!("Retrying: {error}"));
                }
                result => result?,
            }
            self.pace.pause().await?;
        }
    }

    async fn execute(&mut self, step: &Step, probes: &[Probe]) -> Result<()> {
        match step {
            Step::Wait(index) => self.pace.report(probes[*index].describe()),
            Step::Send(call, indexes) => {
                for index in indexes {
                    self.send(*call, &probes[*index]).await?;
                }
            }
            Step::ConfirmData => {
                let unchanged = self.compare(&probes[0]).await?;
                self.log.record(Entry::DataConfirmed)?;
                failpoint::hit("restore-after-confirm");
                let (name, total) = (&probes[0].target.name, self.source.contents.keys());
                detail(format_args!(
                    "{name} has the snapshot's data ({unchanged} of {total} keys not modified since)"
                ));
            }
            Step::Repair => self.repair(probes).await?,
            // Old members could have taken the cluster over while the others joined.
            Step::Finish => {
                self.compare(&probes[probes.len() - 1]).await?;
            }
        }
        Ok(())
    }

    async fn send(&mut self, call: Call, probe: &Probe) -> Result<()> {
        let ((client, seen), name) = (probe.reached()?, &probe.target.name);
        if call == Call::Reset && self.unrescued.contains(name) {
            let target = std::slice::from_ref(&probe.target);
            let rescue = source::rescue_again(self.args, self.config, target, &self.log.progress);
            if Box::pin(rescue).await?.is_empty() {
                self.unrescued.retain(|other| other != name);
                self.pace.advance();
            }
            return Ok(());
        }
        let key = (call, name.clone());
        let earlier = self.sent.get(&key).map_or(&[][..], Vec::as_slice);
        if earlier.last().is_some_and(|(boot_id, at)| {
            *boot_id == seen.boot_id && at.elapsed() < self.args.resend_after
        }) {
            self.pace.report(format!(
                "Waiting for the {call:?} request to take effect on {name}"
            ));
            return Ok(());
        }
        if earlier.len() >= ATTEMPTS {
            return Err(Error::Attempts(format!(
                "{call:?} had no lasting effect on {name}, where etcd is {}",
                seen.message
            )));
        }
        if call == Call::Bootstrap && self.uploaded_to.as_ref() != Some(&seen.boot_id) {
            failpoint::hit("restore-after-wipe");
            self.enter(6, "Restoring the snapshot");
            self.pace.report(format!("Uploading to {name}"));
            self.upload(client).await?;
            self.uploaded_to = Some(seen.boot_id.clone());
            self.pace.advance();
            failpoint::hit("restore-after-upload");
            // An upload can take minutes, so all machines are observed again first.
            return Ok(());
        }

        let permit = self.log.permit(Intent {
            call,
            machine: name.clone(),
            boot_id: seen.boot_id.clone(),
        })?;
        let result = match call {
            Call::Reset => {
                let partitions = Partitions::new(&probe.target.partition)
                    .map_err(|_| Refusal::Outdated("it names no partition"))?;
                let request = ResetRequest {
                    partitions,
                    reboot: true,
                };
                failpoint::hit("restore-reset-after-intent");
                let result = client.reset(permit, &request, CALL_DEADLINE).await;
                failpoint::hit("restore-reset-after-call");
                result.map(drop)
            }
            Call::Reboot => client.reboot(permit, CALL_DEADLINE).await,
            Call::Bootstrap => {
                failpoint::hit("restore-bootstrap-after-intent");
                let result = client.bootstrap_from_snapshot(permit, CALL_DEADLINE).await;
                failpoint::hit("restore-bootstrap-after-call");
                self.log.record(Entry::Bootstrap(match &result {
                    Ok(()) => Outcome::Accepted,
                    Err(error) if error.nothing_done() => Outcome::Rejected,
                    Err(_) => Outcome::Unknown,
                }))?;
                result
            }
        };
        if !result.as_ref().is_err_and(CallError::nothing_done) {
            self.pace.advance();
            self.sent
                .entry(key)
                .or_default()
                .push((seen.boot_id.clone(), Instant::now()));
            detail(format_args!("{call:?} requested on {name}"));
        }
        Ok(result?)
    }

    /// Talos would accept a truncated upload, so a read error must fail this step.
    async fn upload(&self, client: &TalosClient) -> Result<()> {
        let path = self.args.state.join(UPLOAD);
        let mut file = Metered::new(File::open(&path).map_err(Error::file(&path))?);
        let (sender, receiver) = tokio::sync::mpsc::channel(4);
        let feed = async {
            loop {
                let mut chunk = Vec::new();
                let length = (&mut file)
                    .take(1 << 18)
                    .read_to_end(&mut chunk)
                    .map_err(Error::file(&path))?;
                if length == 0
                    || timeout(CALL_DEADLINE, sender.send(chunk))
                        .await
                        .map_err(|_| Error::Stalled)?
                        .is_err()
                {
                    break;
                }
            }
            drop(sender);
            // Talos responds once it has synced the file.
            sleep(5 * CALL_DEADLINE).await;
            Err(Error::Stalled)
        };
        tokio::select! {
            result = client.upload_snapshot(ReceiverStream::new(receiver)) => Ok(result?),
            result = feed => result,
        }
    }

    /// Compares a new snapshot with the source, and returns the number of unchanged keys.
    async fn compare(&mut self, probe: &Probe) -> Result<usize> {
        self.enter(7, "Confirming the result");
        let fresh = match source::snapshot(&probe.reached()?.0, &self.args.state).await {
            // Talos ends an interrupted stream without an error.
            Err(Error::Refused(Refusal::Damaged(ichor_backup::snapshot::Error::Incomplete(_)))) => {
                Err(Error::Stalled)
            }
            result => result,
        }?;
        let revision = self.source.summary.revision;
        let expected = self.log.progress.plan.bumped_revision.unwrap_or(revision);
        let unchanged = fresh
            .contents
            .unchanged_since(&self.source.contents, revision);
        self.pace.advance();
        Ok(unchanged
            .filter(|_| fresh.summary.revision >= expected)
            .ok_or_else(|| Refusal::OtherData(probe.target.name.clone()))?)
    }

    /// A snapshot carries its free pages and its alarms, which make etcd reject writes.
    async fn repair(&mut self, probes: &[Probe]) -> Result<()> {
        if self.repairs == ATTEMPTS {
            return Err(Error::Attempts(
                "etcd still rejects writes; its quota-backend-bytes may be too low".to_owned(),
            ));
        }
        // Space is only freed once etcd's compaction has finished.
        sleep(Duration::from_secs(5 * self.repairs.pow(2) as u64)).await;
        self.pace
            .report("Defragmenting etcd and clearing its alarms".to_owned());
        let reached = probes.iter().flat_map(|probe| &probe.result);
        for (client, _) in reached.filter(|(_, seen)| is_voter(seen)) {
            client.defragment_etcd(self.args.timeout).await?;
            client.disarm_etcd_alarms().await?;
        }
        self.repairs += 1;
        Ok(())
    }

    fn enter(&mut self, step: u8, title: &str) {
        if step > self.heading {
            self.heading = step;
            heading(step, title);
        }
    }
}
