//! Undoes an upgrade: requests the return of the machines, cancels the upgrade, and sets the spec back.
//!
//! The return comes first, so that Git cannot delay it. Repeating the command completes the other steps.
//!
//! The earlier versions and installers come from the history. A machine that the upgrade reaches during the prompt
//! returns too. A version that the spec does not have when it is set back stays absent.

mod requests;

use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_api::history::ChangeRecord;
use ichor_diagnosis::objects::is_paused_by_user;
use ichor_machine_config::{is_too_new, on_record};
use ichor_text::printable;
use ichor_text::shell::Command;
use ichor_upgrade::undo::{Refusal, Return, SpecEdit, Subject, Undo, plan};

use self::requests::{Request, Requests};
use super::select::{Chosen, previous};
use super::{Done, Options, Scene};
use crate::actions::rollback::{self, Ignored};
use crate::actions::submit;
use crate::actions::upgrade::{change, installers, pins};
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::{Call, Targets};
use crate::client::access;
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::{DryRun, Session};
use crate::git::Change;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::undo::{Preview, Report};
use crate::watch::wait;

/// How long the agent may take to stop the upgrade.
const REACTION: Duration = Duration::from_secs(15);

struct Run<'a> {
    session: &'a Session,
    scene: &'a Scene,
    change: Option<&'a ChangeRecord>,
    options: Options,
}

/// `change` is `None` for the part of the spec that no operation records.
pub async fn run(
    session: &Session,
    scene: &Scene,
    change: Option<&ChangeRecord>,
    options: Options,
    io: &mut Io<'_>,
) -> Result<Done, Error> {
    let run = Run {
        session,
        scene,
        change,
        options,
    };
    let mut undo = run.plan(scene)?;
    let chosen = Chosen::Upgrade(change);
    let spec = run.spec(&mut undo)?;
    let (mut requests, changes) = (Requests::new(scene, &undo, change), fields(&spec));
    let summary = format!("Undo {}", chosen.title());
    let base = match (&spec.installers, &spec.pins) {
        (Some(_), _) => Some(installers(scene.cluster.installers())),
        (None, Some(_)) => Some(pins(&scene.cluster.spec.talos.pins)),
        (None, None) => None,
    };
    let (confirmed, fields, base) = (session.with_consent(), &changes[..], base.as_ref());
    let call = Call::Upgrade(Targets { fields, base });
    let write = GatedWrite {
        summary: &summary,
        is_undo: true,
        ..GatedWrite::new(&confirmed, call, scene.name())
    };
    let is_idle = requests.is_empty() && changes.is_empty();
    let preview = Preview {
        changes: &scene.history.changes,
        change,
        undo: &undo,
        spec: &spec,
        canceled: &requests.canceled,
    };
    io.out_lines(preview.lines(session.clock()));
    if undo.is_withdrawal
        && (change.is_some() || !is_idle)
        && let Some(earlier) = previous(scene, change)
    {
        io.hint(
            format!("To undo the change before it, {}:", earlier.title()),
            earlier.command(scene),
        );
    }
    let canceled = requests
        .canceled
        .iter()
        .map(|o| name_of(&o.metadata).to_owned())
        .collect();
    let mut done = Done::default();
    if is_idle {
        let notice = if spec.following.is_empty() {
            "Nothing is left to undo."
        } else {
            "Nothing was changed, because the spec already has the earlier target."
        };
        done = Done::unchanged(Report::default(), notice.to_owned(), io);
    } else {
        Box::pin(run.check(&undo, &requests, (!changes.is_empty()).then_some(write), io))
            .await
            .map_err(|error| run.pause_first(error))?;
        let ignored =
            rollback::ignored_checks(session, &scene.cluster, options.ignore_checks, io).await?;
        if let Some(first) = requests.new_ones().find(|request| request.is_rollback()) {
            Box::pin(rollback::warn_of_waits(
                session,
                first.operation.clone(),
                (&scene.cluster, &first.machines),
                (&ignored, &requests.canceled),
                io,
            ))
            .await;
        }
        scene.confirm(session, &chosen.title(), io)?;
        if session.needs_consent() {
            run.plan(&Scene::read(session, scene.name()).await?)?;
        }
        if session.dry_run != DryRun::Client {
            let returned = Box::pin(run.return_machines(&mut requests, &ignored, io)).await;
            returned.map_err(|error| error.hint("To finish the undo:", chosen.command(scene)))?;
        }
        if !changes.is_empty() && session.dry_run != DryRun::Client {
            match write.perform(io).await {
                Ok(ended) => (done.code, done.written) = (ended.code, ended.written),
                Err(error) => done.code = io.fail(&error),
            }
        }
        Box::pin(run.report(requests, &mut done, io)).await?;
    }
    let below_spec = |field: &Change| (field.path[1..].join("."), field.value.clone());
    done.report = Report {
        change: change.filter(|change| !change.name.is_empty()).cloned(),
        talos: undo.talos,
        kubernetes: undo.kubernetes,
        staying: undo.staying,
        canceled,
        spec: changes.iter().map(below_spec).collect(),
        following: spec.following,
        ..Report::default()
    };
    Ok(done)
}

/// The installer of an older Talos fails if the machine has a setting that this Talos lacks.
fn check_patches(scene: &Scene, undo: &Undo) -> Result<(), Error> {
    let Some(Return { version, machines }) = &undo.talos else {
        return Ok(());
    };
    for machine in &scene.machines {
        let name = name_of(&machine.metadata);
        let mut recorded = on_record(machine).iter();
        if machines.iter().any(|returning| returning.name == name)
            && let Some(entry) = recorded.find(|entry| is_too_new(entry, &version.to_string()))
        {
            let refusal = format!(
                "nothing was changed, because Talos {version} rejects a setting in {} that TalosConfigPatch {} has given {name}",
                printable(&entry.map),
                printable(&entry.patch)
            );
            return Err(Error::refused(refusal).hint(
                "Repeat the undo when the machine no longer has the setting. To delete the patch:",
                ichor("config delete-patch", &entry.patch),
            ));
        }
    }
    Ok(())
}

impl Run<'_> {
    fn plan(&self, scene: &Scene) -> Result<Undo, Error> {
        let current = self.change.map(|change| {
            let mut all = scene.history.changes.iter();
            all.find(|own| own.id == change.id).unwrap_or(change)
        });
        let subject = current.map_or(Subject::Spec, Subject::Change);
        let undo = plan(&scene.facts(), subject);
        let undo = undo.map_err(|refusal| self.refused(&refusal));
        undo.and_then(|undo| check_patches(scene, &undo).map(|()| undo))
            .map_err(|error| self.pause_first(error))
    }

    fn command(&self) -> Command {
        Chosen::Upgrade(self.change).command(self.scene)
    }

    fn refused(&self, refusal: &Refusal) -> Error {
        let title = Chosen::Upgrade(self.change).title();
        let error = Error::refused(format!(
            "nothing was changed, because {title} cannot be undone: {refusal}"
        ));
        match refusal {
            Refusal::Replaced(later) => error.hint("To undo that upgrade first:", ichor("undo", later)),
            Refusal::EtcdStorage(_, downgrade) => error
                .hint("To return anyway, take a backup:", ichor("backup create", self.scene.name()).words("-w"))
                .note(format!("Then downgrade etcd:\n  {downgrade}"))
                .hint("Wait a minute, and repeat the undo:", self.command())
                .hint("To return only the workers:", ichor("rollback --role worker --of", self.scene.name())),
            Refusal::KubernetesMinor => error.note("Upgrade to a patch release that fixes the problem, or restore the backup that was taken before the upgrade."),
            _ => error.hint("To list the changes:", ichor("history", self.scene.name()).words("-o wide")),
        }
    }

    /// A refusal must not leave the upgrade spreading.
    fn pause_first(&self, error: Error) -> Error {
        let mut all = self
            .scene
            .operations
            .iter()
            .filter(|o| o.spec.upgrade.is_some() && o.undoes().is_none());
        match all.find(|o| is_active_rollout(o) && !is_paused_by_user(o)) {
            Some(running) => error.first_hint(
                "The upgrade continues. To stop it before the next machine:",
                ichor("pause", name_of(&running.metadata)),
            ),
            None => error,
        }
    }

    fn without_spec(&self, error: Error) -> Error {
        let command = self.command().words("--keep-spec");
        error.hint("To return the machines without changing the spec:", command)
    }

    fn spec(&self, undo: &mut Undo) -> Result<SpecEdit, Error> {
        match std::mem::replace(&mut undo.spec, Ok(SpecEdit::default())) {
            _ if self.options.keep_spec => Ok(SpecEdit {
                is_held: true,
                ..SpecEdit::default()
            }),
            Ok(edit) => Ok(edit),
            Err(unknown) => {
                let error = Error::refused(format!(
                    "nothing was changed, because the spec cannot be set back: {unknown}."
                ));
                Err(self.pause_first(self.without_spec(error)))
            }
        }
    }

    /// Checks every permission, so that no step is left out after the first write.
    async fn check(
        &self,
        undo: &Undo,
        requests: &Requests,
        write: Option<GatedWrite<'_>>,
        io: &mut Io<'_>,
    ) -> Result<(), Error> {
        let session = self.session;
        if session.dry_run != DryRun::Client {
            requests.check_admission(session, io).await?;
        }
        for name in requests.canceled.iter().map(|o| name_of(&o.metadata)) {
            access::preflight(session, "talosoperations", name, &["delete"]).await?;
        }
        let Some(write) = write else { return Ok(()) };
        match write.preflight().await {
            Err(denied) if undo.talos.is_some() || undo.kubernetes.is_some() => {
                Err(self.without_spec(denied))
            }
            checked => checked,
        }
    }

    async fn return_machines(
        &self,
        requests: &mut Requests,
        ignored: &Ignored,
        io: &mut Io<'_>,
    ) -> Result<(), Error> {
        let session = self.session;
        if !session.is_dry() {
            requests.create(session, io).await?;
        }
        for upgrade in &requests.canceled {
            resources::delete(session, upgrade).await?;
        }
        if session.is_dry() {
            return Ok(());
        }
        self.await_agent(requests).await?;
        // The upgrade may have reached another machine since the preview.
        let scene = Scene::read(session, self.scene.name()).await?;
        let undo = self.plan(&scene).map_err(|refusal| {
            io.fail(&refusal);
            Error::would_wait("the upgrade has reached a machine that cannot return. The other machines return, and the spec is unchanged.")
        })?;
        let mut late = Requests::new(&scene, &undo, self.change);
        for name in late.keep_new(requests) {
            io.out_lines([format!(
                "The upgrade has reached {name} meanwhile, which returns too."
            )]);
        }
        late.create(session, io).await?;
        requests.returns.append(&mut late.returns);
        for upgrade in &late.canceled {
            resources::delete(session, upgrade).await?;
        }
        for Request { operation, .. } in &requests.returns {
            let stored = rollback::ignore(session, &scene.cluster, operation, ignored, io);
            Box::pin(stored).await?;
        }
        Ok(())
    }

    /// The agent holds the target that the spec has when it records a return. That must still be the undone one.
    async fn await_agent(&self, requests: &Requests) -> Result<(), Error> {
        let session = self.session;
        let has_stopped = async || {
            if requests.returns.is_empty() {
                let all = resources::operations(session, Some(&session.namespace)).await?;
                let is_gone =
                    |own: &TalosOperation| all.iter().all(|o| o.metadata.uid != own.metadata.uid);
                return Ok(requests.canceled.iter().all(is_gone).then_some(()));
            }
            let cluster = resources::cluster(session, self.scene.name()).await?;
            let is_recorded = |request: &Request| {
                let mut history = cluster.upgrade_history().iter();
                history.any(|record| Some(&record.uid) == request.operation.metadata.uid.as_ref())
            };
            let is_held = cluster.status.is_none() || requests.returns.iter().all(is_recorded);
            Ok(is_held.then_some(()))
        };
        wait::until(Duration::from_millis(250), REACTION, has_stopped)
            .await
            .map(drop)
    }

    async fn report(
        &self,
        requests: Requests,
        done: &mut Done,
        io: &mut Io<'_>,
    ) -> Result<(), Error> {
        let session = self.session;
        if session.is_dry() {
            "Nothing was changed (dry run).".clone_into(&mut done.notice);
            io.out_lines([&done.notice]);
            return Ok(());
        }
        if done.code != exit::DONE {
            let machines = if requests.returns.is_empty() {
                ""
            } else {
                " The machines return anyway."
            };
            io.hint(
                format!("The spec may still request the upgrade.{machines} To finish the undo:"),
                self.command(),
            );
        }
        let mut has_stopped = done.code == exit::INTERRUPTED;
        for own in requests.returns {
            done.operations.push(own.operation.clone());
            if !has_stopped {
                let result = if own.is_new {
                    "created"
                } else {
                    "already exists"
                };
                let code = Box::pin(submit::report(session, own.operation, result, io)).await?;
                (has_stopped, done.code) = (code != exit::DONE, done.code.max(code));
            }
        }
        Ok(())
    }
}

fn fields(spec: &SpecEdit) -> Vec<Change> {
    let versions = spec
        .versions
        .iter()
        .map(|(component, version)| change((*component, version.to_string())));
    versions
        .chain(spec.installers.as_deref().map(installers))
        .chain(spec.pins.as_deref().map(pins))
        .collect()
}
