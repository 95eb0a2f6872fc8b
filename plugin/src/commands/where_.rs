//! The `where` command: finds the repository, branch and file that an object is deployed from.

use clap::Args;
use ichor_gitops::tracking::TrackingDecision;
use serde::Serialize;

use crate::actions::write::gather::of_object;
use crate::actions::write::gitops;
use crate::args::parse::parse_object;
use crate::args::{complete, examples};
use crate::client::kinds::{self, Object};
use crate::client::session::Session;
use crate::git;
use crate::git::source::for_plan;
use crate::plan::write::{Edit, PullRequest};
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::table::Table;

/// Show the Git repository, branch and file that define an object
///
/// Exits with 0 for an object that Git does not manage, and with 1 if the owner is unknown.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("where worker-1", "where tcp/inotify"))]
pub struct WhereArgs {
    /// The object to locate. KIND defaults to talosmachine
    #[arg(value_name = "KIND/NAME", value_parser = parse_object, add = complete::typed(kinds::MACHINE, kinds::DECLARED))]
    pub object: Object,
}

const SEARCH_MANUALLY: &str =
    "Search the Argo CD or Flux source for the object's manifest manually.";

/// The location of an object's manifest in Git.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Whereabouts {
    /// `KIND/NAME`.
    pub object: String,
    /// The GitOps manager that deploys the object, if any.
    pub manager: Option<String>,
    /// The repository, without credentials.
    pub repository: Option<String>,
    pub branch: Option<String>,
    /// The file's path, relative to the repository root.
    pub file: Option<String>,
    /// The line on which the object's document starts, counting from 1.
    pub line: Option<usize>,
    /// A note on the object's tracking labels and annotations, if no manager deploys it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
}

pub async fn run(session: &Session, args: &WhereArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let object = crate::client::target::declared(session, &args.object).await;
    let found = find(session, &object).await?;
    if io.document(&found)? {
        return Ok(exit::DONE);
    }
    let mut table = Table::new(["OBJECT", "MANAGER", "REPOSITORY", "BRANCH", "FILE"]);
    let file = found.file.clone().unwrap_or_default();
    table.row([
        found.object.clone(),
        found.manager.clone().unwrap_or_default(),
        found.repository.clone().unwrap_or_default(),
        found.branch.clone().unwrap_or_default(),
        found
            .line
            .map_or(file.clone(), |line| format!("{file}:{line}")),
    ]);
    io.out_lines(table.folded(session.format(io).width));
    if found.manager.is_none() {
        let unmanaged = format!("{} is not managed by Argo CD or Flux.", found.object);
        io.note(&found.notice.unwrap_or(unmanaged));
    }
    Ok(exit::DONE)
}

async fn find(session: &Session, object: &Object) -> Result<Whereabouts, Error> {
    let gathered = of_object(session, object).await?;
    let mut found = Whereabouts {
        object: format!("{}/{}", object.kind, object.name),
        ..Whereabouts::default()
    };
    match &gathered.tracking {
        TrackingDecision::Known(nobody) if !nobody.is_managed() => {
            found.notice = nobody.dropped();
            return Ok(found);
        }
        TrackingDecision::Known(tracking) => found.manager = Some(tracking.to_string()),
        TrackingDecision::CannotTell(why) => {
            return Err(Error::failed(format!("cannot tell whether Argo CD or Flux manages {}: {why}", found.object)).note("If access was denied, ask an administrator for the ClusterRole ichor-gitops-reader."));
        }
    }
    let manager = found.manager.clone().unwrap_or_default();
    let no = |why: String, next: &str| {
        Error::failed(format!(
            "{} is managed by {manager}, but Ichor cannot locate the manifest: {why}",
            found.object
        ))
        .note(next.to_owned())
    };
    let declared = gathered.gitops().map(|gitops| gitops.repository.as_str());
    let source = gathered.origin.as_ref().map(|all| for_plan(all, declared));
    let source = source.transpose().map_err(|why| no(why, SEARCH_MANUALLY))?;
    let (repository, branch, path) = match (source, gathered.gitops(), &gathered.unreadable) {
        (Some(source), ..) => (&source.repository, &source.branch, source.path.clone()),
        (None, Some(gitops), _) => {
            let path = gitops.path.clone().unwrap_or_default();
            (&gitops.repository, &gitops.branch, path)
        }
        (None, None, Some(why)) => {
            return Err(no(
                format!("the source settings are unavailable: {why}"),
                "Set spec.gitops on the TalosCluster, or ask an administrator for the ClusterRole ichor-gitops-reader.",
            ));
        }
        (None, None, None) => {
            return Err(no(
                "the GitOps source is unknown".to_owned(),
                SEARCH_MANUALLY,
            ));
        }
    };
    let request = PullRequest {
        repository: repository.clone(),
        branch: branch.clone(),
        path,
        declared: source.is_none(),
        edit: Edit::SetFields,
        why: String::new(),
    };
    let git_failed = |why: git::Error| {
        let next = if why.is_permanent() {
            SEARCH_MANUALLY
        } else {
            why.next()
        };
        no(why.to_string(), next)
    };
    let checkout = gitops::open(session, &gathered, &request).await;
    let checkout = checkout.map_err(git_failed)?;
    let sources = gitops::sources(&gathered, &request);
    let place = checkout.find(&sources, &gitops::object(&gathered)).await;
    let place = place.map_err(git_failed)?;
    found.repository = Some(checkout.remote.page());
    found.branch = Some(checkout.branch);
    found.file = Some(place.file);
    found.line = Some(place.line);
    Ok(found)
}
