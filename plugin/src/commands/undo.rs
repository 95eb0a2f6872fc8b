//! `kubectl ichor undo`: takes back one upgrade or patch.

use clap::Args;
use serde::Serialize;

use crate::actions::audit::{self, AuditRecord};
use crate::actions::undo::select::{self, Chosen};
use crate::actions::undo::{Options, Scene, patch, upgrade};
use crate::args::cluster::OfFlag;
use crate::args::write::GatedFlags;
use crate::args::{complete, examples, parse};
use crate::client::kinds::{self, Kind, Named};
use crate::client::resources::{name_of, no_cluster};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::view::undo::Report;

/// Take back an upgrade, a change of extensions, or a patch
///
/// Shows the change, what each machine returns to and what stays, and asks. The machines of an upgrade return at once, which requires the RBAC verb override. The spec or the patch changes last, by a pull request if it is managed from Git.
///
/// `-o json` prints one AuditRecord with `change`, `operations`, `canceled`, `spec` (the new values by path), `staying:
/// [{name, component, cause}]` and `following`. An upgrade adds `talos` and `kubernetes`, each `{version, machines:
/// [{name, image, bootsFirst}]}`. A patch adds `commit: {id, subject, time}`, and `patch` as in `config plan`.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("undo", "undo talos-v1.14.2-624d88 -w", "undo tcp/kubelet --dry-run"))]
pub struct UndoArgs {
    /// The TalosOperation of an upgrade, even if it was deleted, tcp/NAME or tcl/NAME. Defaults to the newest change
    ///
    /// tcl/NAME stands for a target in the spec that no operation has begun to apply, and talos-VERSION for a Talos upgrade that the history lacks
    #[arg(value_name = "CHANGE", value_parser = parse::named(kinds::UNDO), add = complete::typed(&[Kind::Operation, Kind::Patch], kinds::UNDO))]
    pub change: Option<Named>,
    /// Pass the health checks that fail now
    #[arg(long)]
    pub ignore_checks: bool,
    /// Only return the machines of an upgrade. The spec keeps its target, which is then held
    #[arg(long, conflicts_with = "override_")]
    pub keep_spec: bool,
    #[command(flatten)]
    pub scope: OfFlag,
    #[command(flatten)]
    pub flags: GatedFlags,
}

/// The output of `-o json` and `-o yaml`.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    record: AuditRecord,

    #[serde(flatten)]
    report: &'a Report,
    operations: Vec<&'a str>,
}

pub async fn run(session: &Session, args: &UndoArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let scenes = Box::pin(scenes(session, args)).await?;
    let (scene, chosen) = select::choose(session, &scenes, args.change.as_ref())?;
    if args.change.is_none() && session.yes && !session.is_dry() {
        let message = "--yes requires the name of a change, because the newest one can differ from the one that you mean.";
        return Err(Error::usage(message).hint(
            format!("To undo {}:", chosen.title()),
            chosen.command(scene).words("--yes"),
        ));
    }
    let options = Options {
        ignore_checks: args.ignore_checks,
        keep_spec: args.keep_spec,
    };
    let steps = async |io: &mut Io<'_>| match chosen {
        Chosen::Patch(name) => Box::pin(patch::run(session, scene, name, options, io)).await,
        Chosen::Upgrade(change) => {
            Box::pin(upgrade::run(session, scene, change, options, io)).await
        }
    };
    let done = io.in_steps(steps).await.map_err(|error| {
        if args.change.is_some()
            || session.require_terminal(io).is_ok()
            || error.exit_code() != exit::USAGE
        {
            return error;
        }
        error.hint(
            "That flag requires the name of the change:",
            chosen.command(scene).words("--yes"),
        )
    })?;
    let (kind, name) = match chosen {
        Chosen::Patch(name) => ("TalosConfigPatch", name),
        Chosen::Upgrade(_) => ("TalosCluster", name_of(&scene.cluster.metadata)),
    };
    let document = async {
        let mut record = audit::record(session, "undo", kind, name).await;
        record.notice = Some(done.notice.clone());
        if let Some(written) = done.written.clone() {
            record = AuditRecord {
                actor: record.actor,
                action: record.action,
                object: record.object,
                time: record.time,
                notice: written.notice.or(record.notice),
                ..written
            };
        }
        record.notice.take_if(|text| text.is_empty());
        let operations = done.operations.iter();
        Document {
            record,
            report: &done.report,
            operations: operations.map(|o| name_of(&o.metadata)).collect(),
        }
    };
    if done.operations.is_empty() {
        io.name(kind, name);
    }
    io.result(document, &done.operations).await?;
    Ok(done.code)
}

/// The clusters in which the change may be.
async fn scenes(session: &Session, args: &UndoArgs) -> Result<Vec<Scene>, Error> {
    if args.change.is_none() || args.scope.of.is_some() {
        let cluster = args.scope.read(session, "undo").await?;
        return Ok(vec![
            Scene::read(session, name_of(&cluster.metadata)).await?,
        ]);
    }
    let scenes = Scene::read_all(session, None).await?;
    if scenes.is_empty() {
        return Err(no_cluster(session, "history").await);
    }
    Ok(scenes)
}
