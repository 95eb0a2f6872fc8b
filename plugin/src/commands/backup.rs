//! `kubectl ichor backup`: requests and lists etcd backups through custom resources.

use clap::{Args, Subcommand};
use ichor_api::backup::{BackupRecord, LISTED};
use ichor_api::operation::EtcdSnapshotOperation;
use ichor_api::{TalosCluster, TalosOperation, TalosOperationSpec};
use ichor_diagnosis::{advice, findings};
use ichor_text::printable;
use serde::Serialize;
use serde_json::{Value, json};

use crate::actions::audit::{self, AuditRecord};
use crate::actions::submit;
use crate::args::cluster::ClusterArg;
use crate::args::examples;
use crate::args::write::{WatchFlag, WriteFlags};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::backup;
use crate::watch::operation;

/// Take and list verified etcd backups
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("backup create -w", "backup list"))]
pub struct BackupArgs {
    #[command(subcommand)]
    pub action: BackupAction,
}

/// The subcommands of `backup`.
#[derive(Subcommand, Clone, Debug)]
pub enum BackupAction {
    /// Take a verified backup now, to the bucket in spec.backup
    #[command(after_help = examples!("backup create -w"))]
    Create {
        /// The cluster.
        #[command(flatten)]
        target: ClusterArg,
        #[command(flatten)]
        follow: WatchFlag,
        #[command(flatten)]
        write: WriteFlags,
    },
    /// List the verified backups, newest first
    #[command(after_help = examples!("backup list demo"))]
    List(ClusterArg),
}

/// The output of `backup create -o json`.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    record: AuditRecord,
    operation: Value,
    backup: Option<&'a BackupRecord>,
}

pub async fn run(session: &Session, args: &BackupArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let (target, command) = match &args.action {
        BackupAction::Create { target, .. } => (target, "backup create"),
        BackupAction::List(target) => (target, "backup list"),
    };
    let cluster = resources::named_or_only_cluster(session, target.name(), command).await?;
    if cluster.spec.backup.is_none() {
        let (name, flags) = (name_of(&cluster.metadata), session.given.flags());
        let error = Error::failed(format!(
            "backups are not configured for TalosCluster {name}"
        ));
        return Err(error.note(format!(
            "Set spec.backup. For its fields:\n  kubectl explain taloscluster.spec.backup{flags}"
        )));
    }
    match args.action {
        BackupAction::Create { .. } => create(session, &cluster, io).await,
        BackupAction::List(_) => list(session, &cluster, io).await,
    }
}

async fn list(session: &Session, cluster: &TalosCluster, io: &mut Io<'_>) -> Result<u8, Error> {
    let name = name_of(&cluster.metadata);
    let status = cluster.backup_status().cloned().unwrap_or_default();
    let (clock, problem) = (session.clock(), findings::backup_problem(cluster));
    let report = json!({"cluster": name, "location": status.location, "dueAt": status.due_at, "problem": problem, "backups": status.verified});
    if io.document(&report)? {
        return Ok(exit::DONE);
    }
    if status.verified.is_empty() {
        io.hint(
            format!("The agent has reported no verified backup of {name}. To take one:"),
            ichor("backup create", name).words("-w"),
        );
    } else {
        let table = backup::table(&status.verified, clock, io.is_wide());
        io.out_lines(table.folded(session.format(io).width));
        let machines = resources::machines(session, Some(&session.namespace), Some(name))
            .await
            .unwrap_or_default();
        let control_planes = machines
            .iter()
            .filter(|m| m.is_control_plane() && m.spec.approved);
        let addresses: Vec<_> = control_planes.map(|m| m.spec.address.as_str()).collect();
        let newest = cluster
            .spec
            .backup
            .as_ref()
            .map(|spec| (&spec.s3, status.verified[0].key.as_str()));
        io.note(&format!(
            "\nTo rehearse a restore of the newest backup:\n  {}",
            advice::restore_command(&addresses, newest)
        ));
    }
    if status.verified.len() >= LISTED {
        io.note(&format!("Only the last {LISTED} backups are shown."));
    }
    if let Some(problem) = problem {
        io.note(&format!("Warning: {}", printable(&problem.message)));
    }
    Ok(exit::DONE)
}

/// Never reuses a running backup, whose snapshot may lack the caller's latest writes.
async fn create(session: &Session, object: &TalosCluster, io: &mut Io<'_>) -> Result<u8, Error> {
    let cluster = name_of(&object.metadata);
    let mut spec = TalosOperationSpec::default();
    cluster.clone_into(&mut spec.cluster_ref.name);
    spec.etcd_snapshot = Some(EtcdSnapshotOperation::default());
    let (request, existing) = (TalosOperation::new("", spec), async { Ok(None) });
    let mut operation = submit::create_operation(session, request, existing).await?;
    if session.is_dry() {
        let line = format!("A backup of {cluster} would be requested.");
        audit::done(session, "backup", object, &line, io).await?;
        return Ok(exit::DONE);
    }
    let name = name_of(&operation.metadata).to_owned();
    let mut code = exit::DONE;
    if session.watch {
        code = Box::pin(operation::follow(session, &mut operation, None, io)).await?;
    } else {
        io.out_lines([format!(
            "{cluster}: backup requested as TalosOperation {name}"
        )]);
        submit::suggest_next(&name, io);
    }
    let status = operation.status.clone().unwrap_or_default();
    let report = async {
        Report {
            record: audit::record(session, "backup", "TalosCluster", cluster).await,
            operation: json!({"name": name, "phase": operation.phase(), "message": status.message}),
            backup: status.backup.as_ref(),
        }
    };
    io.result(report, [&operation]).await?;
    Ok(code)
}
