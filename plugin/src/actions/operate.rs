//! Requests a reboot or a shutdown, and reports its progress.

pub mod blocked;
mod preview;

use ichor_api::names::WAIT_FOR_STORAGE;
use ichor_api::operation::{NodeAction, NodeOperation, OperationPhase, RebootMode};
use ichor_api::{TalosMachine, TalosOperation, TalosOperationSpec};
use ichor_fleet::storage::is_awaited_by;
use serde::Serialize;

use crate::actions::audit::{self, AuditRecord};
use crate::actions::submit;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::plan::selection::Selection;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::operation::{self, lines};
use crate::view::progress::Display;
use crate::watch::operation::{first_report, follow};

/// How a reboot or shutdown is requested.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub queue: bool,
    pub wait_for_storage: Option<bool>,
    pub allow_downtime: bool,
}

/// One run of the command.
struct Operate<'a> {
    session: &'a Session,
    selection: Selection<'a>,
    /// The selected machines, in the order in which the agent processes them.
    machines: Vec<TalosMachine>,
    request: TalosOperation,
    action: NodeAction,
    args: Options,
}

/// The output of `-o json` and `-o yaml`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report<'a> {
    #[serde(flatten)]
    record: AuditRecord,
    machines: Vec<&'a str>,
    dry_run: bool,
    operation: Option<OperationSummary<'a>>,
}

#[derive(Serialize)]
struct OperationSummary<'a> {
    name: &'a str,
    phase: OperationPhase,
    message: &'a str,
}

/// Requests `action`, or reports on an equivalent operation that already exists.
pub async fn run(
    session: &Session,
    selection: Selection<'_>,
    args: Options,
    action: NodeAction,
    mode: Option<RebootMode>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let machines = selection.machines(session, selection.reboot()).await?;
    let mut request = selection.request(session, &machines, action, mode, args.allow_downtime)?;
    // The default is written too, because an agent of release 0.3 waits only on request.
    match args
        .wait_for_storage
        .or(is_awaited_by(&request).then_some(true))
    {
        Some(waits) if request.spec.node.is_some() => {
            if args.wait_for_storage == Some(true) {
                resources::check_agent(session, &request.spec.cluster_ref.name).await?;
            }
            let annotations = request.metadata.annotations.get_or_insert_default();
            annotations.insert(WAIT_FOR_STORAGE.to_owned(), waits.to_string());
        }
        Some(false) => {
            return Err(Error::usage(
                "--wait-for-storage=false applies only to one machine. A rollout waits for storage, and `kubectl ichor why` prints how to end that wait",
            ));
        }
        _ => {}
    }
    let this = Operate {
        session,
        selection,
        machines,
        request,
        action,
        args,
    };
    if session.is_dry() {
        return Box::pin(this.dry_run(io)).await;
    }
    let existing = this.existing().await?;
    let created = existing.is_none();
    let mut operation = if let Some(operation) = existing {
        operation
    } else {
        Box::pin(this.check_plan()).await?;
        Box::pin(this.confirm(io)).await?;
        this.create().await?
    };
    if !session.watch {
        operation = first_report(session, operation).await;
        if created && !args.queue {
            operation = this.cancel_if_blocked(operation).await?;
        }
    }
    this.print_result(&operation, created, io).await?;
    let advice = this.quorum_advice().await;
    if session.watch {
        return follow(session, &mut operation, advice, io).await;
    }
    let (mut group, format) = (ichor_diagnosis::Group::default(), session.format(io));
    group.operations.push(&operation);
    let mut display = Display::default();
    io.out_lines(lines(&mut display, &operation, &group, advice, &format));
    let name = name_of(&operation.metadata);
    match operation.phase() {
        OperationPhase::Failed | OperationPhase::Canceled => return Ok(exit::ERROR),
        OperationPhase::Complete => {}
        _ => submit::suggest_next(name, io),
    }
    Ok(exit::DONE)
}

fn verb(action: NodeAction) -> String {
    action.as_str().to_lowercase()
}

fn is_override(spec: &TalosOperationSpec) -> bool {
    spec.node.as_ref().is_some_and(NodeOperation::is_override)
}

fn is_power_cycle(spec: &TalosOperationSpec) -> bool {
    let mode = spec.node.as_ref().and_then(|node| node.mode);
    mode.or_else(|| spec.reboot.as_ref()?.mode) == Some(RebootMode::PowerCycle)
}

impl Operate<'_> {
    /// The kind and name of the machine, or of the cluster for a rolling reboot.
    fn subject(&self) -> (&'static str, &str) {
        match &self.request.spec.node {
            Some(node) => ("TalosMachine", &node.machine_ref.name),
            None => ("TalosCluster", &self.request.spec.cluster_ref.name),
        }
    }

    /// An unfinished operation that does the same. An automatic one does not count, because it
    /// can wait days for its maintenance window.
    async fn existing(&self) -> Result<Option<TalosOperation>, Error> {
        let all = resources::operations(self.session, Some(&self.session.namespace)).await?;
        // The order of the same selection changes whenever a database primary moves.
        let target = |spec: &TalosOperationSpec| {
            let mut target = spec.reboot.clone()?.target;
            if let (Some(names), Selection::Matching { .. }) =
                (&mut target.machines, self.selection)
            {
                names.sort();
            }
            Some(target)
        };
        let found = all.into_iter().find(|other| {
            let same = match (&other.spec.node, &self.request.spec.node) {
                (Some(a), Some(b)) => a.machine_ref == b.machine_ref && a.action == b.action,
                _ => {
                    other.spec.cluster_ref == self.request.spec.cluster_ref
                        && target(&self.request.spec)
                            .is_some_and(|own| Some(own) == target(&other.spec))
                }
            };
            same && !other.is_automatic() && !other.phase().is_over() && !other.is_being_deleted()
        });
        let Some(other) = found else {
            return Ok(None);
        };
        let (waits, should_wait) = (is_awaited_by(&other), is_awaited_by(&self.request));
        let difference = if self.args.allow_downtime && !is_override(&other.spec) {
            "without --allow-downtime"
        } else if is_power_cycle(&self.request.spec) && !is_power_cycle(&other.spec) {
            "without --mode powercycle"
        } else if should_wait && !waits && self.args.wait_for_storage.is_some() {
            "without --wait-for-storage"
        } else if waits && !should_wait && !self.session.is_dry() {
            // A shutdown on battery power must not inherit the wait.
            let patch =
                serde_json::json!({"metadata": {"annotations": {WAIT_FOR_STORAGE: "false"}}});
            return resources::patch(self.session, &other, patch)
                .await
                .map(Some);
        } else {
            return Ok(Some(other));
        };
        Err(Error::failed(format!(
            "a {} of {} is already pending {difference}",
            verb(self.action),
            self.subject().1
        ))
        .hint(
            "Cancel that operation, then run this command again:",
            ichor("cancel", name_of(&other.metadata)),
        ))
    }

    async fn create(&self) -> Result<TalosOperation, Error> {
        submit::create_operation(self.session, self.request.clone(), self.existing()).await
    }

    async fn report<'r>(
        &'r self,
        operation: Option<&'r TalosOperation>,
        is_new: bool,
        notice: Option<String>,
    ) -> Report<'r> {
        let suffix = if is_new && self.args.allow_downtime {
            "-override"
        } else {
            ""
        };
        let action = verb(self.action) + suffix;
        let (kind, subject) = self.subject();
        let record = audit::record(self.session, &action, kind, subject).await;
        Report {
            record: AuditRecord { notice, ..record },
            machines: self.machines.iter().map(|m| name_of(&m.metadata)).collect(),
            dry_run: self.session.is_dry(),
            operation: operation.map(|operation| OperationSummary {
                name: name_of(&operation.metadata),
                phase: operation.phase(),
                message: operation::message(operation),
            }),
        }
    }

    /// Prints the name or the audit record, if `-o` requests one.
    async fn print_result(
        &self,
        operation: &TalosOperation,
        created: bool,
        io: &mut Io<'_>,
    ) -> Result<(), Error> {
        let name = name_of(&operation.metadata);
        let notice = (!created)
            .then(|| format!("TalosOperation {name} already exists; no changes were made."));
        if let Some(notice) = &notice {
            io.note(notice);
        }
        let report = self.report(Some(operation), created, notice);
        io.result(report, [operation]).await?;
        Ok(())
    }
}
