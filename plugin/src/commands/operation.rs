//! Requests the TalosOperation of a rollback or reset, and shows the status of any operation.

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosMachine, TalosOperation, TalosOperationSpec};
use ichor_diagnosis::operation::action;

use super::explain::{self, Topic};
use super::operate;
use super::remove::admitted;
use super::status::Known;
use crate::cli::{DryRun, Output};
use crate::error::{Error, exit};
use crate::follow::{self, Frame};

use crate::io::Io;
use crate::output;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::view::progress::Display;

/// An operation to request.
pub(super) struct Submission<'a> {
    pub session: &'a Session,
    pub spec: TalosOperationSpec,
    /// The machines that it acts on.
    pub machines: &'a [TalosMachine],
    pub watch: bool,
    pub dry_run: DryRun,
}

impl Submission<'_> {
    /// An unfinished operation that does the same.
    pub async fn existing(&self) -> Result<Option<TalosOperation>, Error> {
        let all = resources::operations(self.session, Some(&self.session.namespace)).await?;
        let is_same = |other: &TalosOperationSpec| match (&other.rollback, &self.spec.rollback) {
            // The machines that it has finished are no longer selected.
            (Some(rollback), Some(_)) => {
                other.cluster_ref == self.spec.cluster_ref
                    && !self.machines.is_empty()
                    && self.machines.iter().all(|m| rollback.target.includes(m))
            }
            _ => *other == self.spec,
        };
        Ok(all.into_iter().find(|other| {
            is_same(&other.spec) && !other.phase().is_over() && !other.is_being_deleted()
        }))
    }

    /// Fails if admission would deny the operation, so that the user is not asked in vain.
    pub async fn check_admission(&self, io: &mut Io<'_>) -> Result<(), Error> {
        if self.dry_run != DryRun::Client {
            admitted(io, async || self.create(true).await).await?;
        }
        Ok(())
    }

    /// Creates the operation.
    pub async fn request(&self, io: &mut Io<'_>) -> Result<TalosOperation, Error> {
        admitted(io, async || self.create(false).await).await
    }

    /// Creates the operation, runs `then`, and reports. A dry run only says so.
    pub async fn submit(
        &self,
        then: impl Future<Output = Result<(), Error>>,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        let kind = match self.dry_run {
            DryRun::None => {
                let operation = self.request(io).await?;
                then.await?;
                return Box::pin(self.report(operation, "created", io)).await;
            }
            DryRun::Client => "dry run",
            DryRun::Server => "server dry run",
        };
        let verb = action(&self.operation());
        for machine in self.machines {
            let name = name_of(&machine.metadata);
            let line = format!("The {verb} of {name} would be requested ({kind}).");
            output::changed(self.session, &verb, machine, &line, io).await?;
        }
        Ok(exit::DONE)
    }

    /// Reports on the operation that [`Self::existing`] found.
    pub async fn attach(&self, operation: TalosOperation, io: &mut Io<'_>) -> Result<u8, Error> {
        Box::pin(self.report(operation, "already exists; no changes were made", io)).await
    }

    /// The object to create.
    pub fn operation(&self) -> TalosOperation {
        TalosOperation::new("", self.spec.clone())
    }

    async fn create(&self, dry_run: bool) -> Result<TalosOperation, Error> {
        resources::create_operation(self.session, self.operation(), dry_run, self.existing()).await
    }

    pub async fn report(
        &self,
        operation: TalosOperation,
        result: &str,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        let (session, verb) = (self.session, action(&operation));
        let name = name_of(&operation.metadata).to_owned();
        session.tell(io);
        let line = format!("TalosOperation {name} {result}.");
        output::changed(session, &verb, &operation, &line, io).await?;
        if self.dry_run != DryRun::None {
            return Ok(exit::DONE);
        }
        if self.watch {
            return Box::pin(operate::follow(session, operation, self.machines, None, io)).await;
        }
        let operation = operate::first_report(session, operation).await;
        print(session, &operation, self.machines, Display::default(), io).await;
        if !operation.phase().is_over() {
            io.note(&format!(
                "To watch:\n  {}\nTo cancel:\n  {}",
                session.suggest("kubectl ichor status", &format!("top/{name}"), "-w"),
                session.suggest("kubectl ichor cancel", &name, "")
            ));
        }
        Ok(match operation.phase() {
            OperationPhase::Failed => exit::ERROR,
            OperationPhase::Paused => exit::WAIT,
            _ => exit::DONE,
        })
    }
}

async fn print(
    session: &Session,
    operation: &TalosOperation,
    machines: &[TalosMachine],
    mut display: Display,
    io: &mut Io<'_>,
) {
    let render = |damaged: &[String], format: &crate::format::Format| {
        display.set_damaged(damaged);
        operate::lines(&mut display, operation, machines, None, format)
    };
    explain::print(session, render, Topic::of(operation), io).await;
}

/// Runs `status top/NAME`. A watch ends with the operation.
pub async fn status(
    session: &Session,
    name: &str,
    watch: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let namespace = session.namespace.as_str();
    let mut operation = resources::operation(session, name).await?;
    let cluster = Some(operation.spec.cluster_ref.name.as_str());
    // The machines only improve the estimate.
    let machines = resources::machines(session, Some(namespace), cluster).await;
    let machines = machines.unwrap_or_default();
    session.tell(io);
    let mut display = Display::default();
    display.has_all_rows = !watch;
    let form = io.output.filter(|form| output::DOCUMENTS.contains(form));
    if !watch || operation.phase().is_over() {
        operation.metadata.managed_fields = None;
        match form {
            Some(form) => output::document(io, form, &operation)?,
            None if io.output == Some(Output::Name) => output::name(io, &operation),
            None => print(session, &operation, &machines, display, io).await,
        }
        return Ok(exit::DONE);
    }
    output::only(io.output, &output::TABLES, "status --watch")?;
    let changes = follow::named::<TalosOperation>(session, name);
    let mut known: Known<TalosOperation> = Known(None);
    Box::pin(explain::follow(
        session,
        io,
        changes,
        |change, format, topic, damaged| {
            display.set_damaged(damaged);
            if let Some(change) = change {
                known.take(change);
            }
            let Some(found) = &mut known.0 else {
                return Frame::NotYet;
            };
            let Some(operation) = found.values_mut().next() else {
                return Frame::End(vec![format!("TalosOperation {name} was deleted.")]);
            };
            operation.metadata.managed_fields = None;
            *topic = Topic::of(operation).filter(|_| form.is_none());
            let frame = match form {
                Some(form) => Frame::document(form, &*operation),
                None => Frame::Show(operate::lines(
                    &mut display,
                    operation,
                    &machines,
                    None,
                    format,
                )),
            };
            if operation.phase().is_over() {
                frame.last()
            } else {
                frame
            }
        },
    ))
    .await?;
    Ok(exit::DONE)
}
