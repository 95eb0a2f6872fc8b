//! Requests a TalosOperation, and reports on it.

use ichor_api::{TalosMachine, TalosOperation, TalosOperationSpec};
use ichor_diagnosis::operation::{action, single_machine};
use ichor_text::shell::Command;

use super::audit;
use crate::client::resources::{self, name_of};
use crate::client::session::{DryRun, Session};
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::progress::Display;
use crate::watch::operation::{self, exit_code, print};
use crate::watch::wait::admitted;

/// The result for an operation that [`Submission::existing`] has found.
pub const EXISTS: &str = "already exists; no changes were made";

/// An operation to request.
pub struct Submission<'a> {
    pub session: &'a Session,
    pub spec: TalosOperationSpec,
    /// The machines that it acts on.
    pub machines: &'a [TalosMachine],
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
        if self.session.dry_run != DryRun::Client {
            self.create(&self.session.probing(), io).await?;
        }
        Ok(())
    }

    /// Creates the operation.
    pub async fn request(&self, io: &mut Io<'_>) -> Result<TalosOperation, Error> {
        self.create(self.session, io).await
    }

    async fn create(&self, session: &Session, io: &mut Io<'_>) -> Result<TalosOperation, Error> {
        let create = async || create_operation(session, self.operation(), self.existing()).await;
        admitted(io, create).await
    }

    /// Says that the operation would be requested.
    pub async fn report_dry_run(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let verb = action(&self.operation());
        for machine in self.machines {
            let name = name_of(&machine.metadata);
            let line = format!("The {verb} of {name} would be requested.");
            audit::done(self.session, &verb, machine, &line, io).await?;
        }
        Ok(exit::DONE)
    }

    /// The object to create.
    pub fn operation(&self) -> TalosOperation {
        TalosOperation::new("", self.spec.clone())
    }
}

/// Prints that `operation` has this `result`, and then its first state or its progress.
pub async fn report(
    session: &Session,
    mut operation: TalosOperation,
    result: &str,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&operation.metadata).to_owned();
    let line = format!("TalosOperation {name} {result}.");
    audit::changed(session, &action(&operation), &operation, &line, io).await?;
    if session.is_dry() {
        return Ok(exit::DONE);
    }
    if session.watch {
        return Box::pin(operation::follow(session, &mut operation, None, io)).await;
    }
    let operation = operation::first_report(session, operation).await;
    print(session, &operation, Display::default(), io).await;
    if !operation.phase().is_over() {
        suggest_next(&name, io);
    }
    Ok(exit_code(&operation).unwrap_or(exit::DONE))
}

/// Creates `request` with a generated name. After a lost response, `existing` looks for the result.
pub async fn create_operation(
    session: &Session,
    mut request: TalosOperation,
    existing: impl Future<Output = Result<Option<TalosOperation>, Error>>,
) -> Result<TalosOperation, Error> {
    let verb = action(&request);
    let subject = single_machine(&request).unwrap_or(&request.spec.cluster_ref.name);
    request.metadata.generate_name = Some(format!("{verb}-{subject}-"));
    request.metadata.name = None;
    match session.create(&request, None).await {
        Err(error) if error.is_unknown_outcome() && !session.is_dry() => {
            let hint = format!("The {verb} may have been requested anyway. To check:");
            let found = existing.await.ok().flatten();
            found.ok_or_else(|| {
                Error::failed(error.to_string())
                    .hint(&hint, Command::new("kubectl get talosoperations"))
            })
        }
        result => result,
    }
}

/// Says how to watch and how to cancel the operation `name`.
pub fn suggest_next(name: &str, io: &mut Io<'_>) {
    io.hint(
        "To watch:",
        ichor("status", format!("top/{name}")).words("-w"),
    );
    io.hint("To cancel:", ichor("cancel", name));
}
