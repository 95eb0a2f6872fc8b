//! `kubectl ichor check`: reviews manifests, and the merge that applies them, without a cluster.

mod assumed;
mod forecast;
mod groups;
mod lines;
mod objects;
mod patches;
mod upgrade;

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use ichor_manifests::{Severity, is_ichor};
use ichor_text::printable;
use itertools::Itertools as _;
use serde_json::Value;

use self::forecast::Forecast;
use self::groups::Group;
use self::lines::Lines;
use crate::args::examples;
use crate::git::local::documents::unreadable;
use crate::git::local::{Manifest, Manifests, Place, Revision};
use crate::git::title;
use crate::ui::error::{Error, exit};
use crate::ui::io::{Env, Io};
use crate::view::check::{Base, Finding, Report, Step, failure_in_markdown};

/// Check manifests, and show what merging them would do
///
/// Needs no cluster, credentials or network, and changes no file. Exits with 4 if the change would be refused or blocked.
///
/// Pass each TalosCluster together with its machines, in one directory or kustomization for each cluster. Without a
/// kustomization, subdirectories are included. The command ignores the objects of other projects, `.sourceignore`, and
/// the filters, patches and variables of a Flux Kustomization or an Argo CD Application. It assumes that the GitOps
/// account has the role `cluster-admin`, and prints no value of a patch.
///
/// Exits with 1 if the input is unreadable, or if neither revision has an Ichor object. If only the earlier revision is
/// unreadable, your files are still validated. `--from` needs that revision in the clone, and cannot be used with stdin.
///
/// In JSON, each of `findings` has a `severity` (`Refused`, `Blocked` or `Warning`), an `object`, a `message` and, if
/// known, a `file`, `line` and `command`. For a value from an inline or JSON patch of Kustomize, the file is that of the
/// base. Each of `changes` has an `object`, a `description`, `machines`, `settings`, the cause in `irreversible`, and an
/// `effect`: `None`, `Trial`, `Restart`, `RebootRequired`, `Reboot` or `Wipe`. Each of `notChecked` has a `subject` and
/// its `objects`. `incomplete` is true if the merge can disturb machines in a way that `changes` does not list. The
/// top-level `objects` is a count, and `from` has the `reference` and `commit` of the earlier revision.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("check talos/demo", "check talos/demo --from origin/main --markdown"))]
pub struct CheckArgs {
    /// A file, a directory, or - for stdin. A directory with a kustomization is built with kubectl
    #[arg(value_name = "PATH", required = true, value_hint = ValueHint::AnyPath)]
    pub paths: Vec<PathBuf>,
    /// The Git revision that the cluster runs. Adds the upgrades, restarts, reboots and removals that follow the merge
    #[arg(long, value_name = "GIT_REF")]
    pub from: Option<String>,
    /// Print Markdown, for a pull request or a job summary
    #[arg(long)]
    pub markdown: bool,
}

pub async fn run(args: &CheckArgs, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    if args.markdown {
        io.require_format(&[], "check --markdown")?;
    }
    let report = match check(args, env, io).await {
        // Otherwise, the job summary would be empty.
        Err(error) if args.markdown => {
            io.out(&failure_in_markdown(&error.message));
            return Err(error);
        }
        report => report?,
    };
    if args.markdown {
        io.out(&report.markdown());
    } else {
        io.show(&report, report.lines())?;
    }
    Ok(exit::wait_if(report.fails()))
}

async fn check(args: &CheckArgs, env: &Env, io: &mut Io<'_>) -> Result<Report, Error> {
    let mut report = Report::default();
    let (before, after) = read(args, env, io, &mut report).await?;
    let [old, new] = [&before.all, &after.all]
        .map(|all| all.iter().filter(|m| is_ichor(&m.object)).collect_vec());
    if old.is_empty() && new.is_empty() {
        let unread = after
            .gaps
            .first()
            .map(|gap| printable(&format!("Not read: {gap}.")).into_owned());
        let error = Error::failed(
            "found no TalosCluster, TalosMachine, TalosConfigPatch or TalosOperation to check",
        );
        return Err(error.note(unread.unwrap_or_default()));
    }
    let has_new_gaps = after.gaps.iter().any(|gap| !before.gaps.contains(gap));
    let groups = groups::of([old, new]);
    let are_several = groups.len() > 1;
    for Group([mut old, new]) in groups {
        let first = new.iter().chain(&old).next().filter(|_| are_several);
        let source = first.map(|manifest| manifest.source.clone());
        compare_files(&mut old, &new, has_new_gaps, &mut report);
        add_review(&mut report, [&old, &new], &after, source.as_ref())?;
    }
    for file in after.left_out() {
        report.findings.push(Finding {
            severity: Severity::Warning,
            object: "Kustomization".to_owned(),
            file: Some(file.clone()),
            line: None,
            message: "the file is not in resources, so its objects are neither applied nor checked"
                .to_owned(),
            command: None,
        });
    }
    for gap in after.gaps.iter().chain(&before.gaps) {
        report.not_checked(None, &format!("The objects in {gap}"));
    }
    if args.from.is_none() {
        report.not_checked(None, "Upgrades, restarts, reboots, deletions and immutable fields. To check these, add --from");
    }
    report.not_checked(
        None,
        "Secrets, the permissions of the GitOps account, and objects that are only in the cluster",
    );
    Ok(report)
}

/// Adds the findings and the steps for one group of manifests. `after` has their files, and
/// `source` tells the group from others.
fn add_review(
    report: &mut Report,
    [old, new]: [&[&Manifest]; 2],
    after: &Manifests,
    source: Option<&String>,
) -> Result<(), Error> {
    let [stored, wanted]: [Vec<&Value>; 2] =
        [old, new].map(|all| all.iter().map(|manifest| &manifest.object).collect());
    let review = ichor_manifests::review(&stored, &wanted, ichor_clock::now());
    let review = review.map_err(|error| Error::failed(error.to_string()))?;
    report.objects += new.len();
    let forecast = Forecast::of(&review, report.from.is_some());
    let steps = forecast.steps.into_iter();
    report.changes.extend(steps.map(|step| Step {
        source: source.cloned(),
        ..step
    }));
    report.incomplete |= forecast.is_incomplete && report.from.is_some();
    let mut lines = Lines::new(after);
    let reviewed = review.findings.iter().map(|own| (own.clone(), None));
    for (finding, command) in reviewed.chain(forecast.findings) {
        let object = finding.key.to_string();
        if finding.severity == Severity::NotChecked {
            report.not_checked(Some(object), &finding.message);
            continue;
        }
        let manifest = finding.position.map(|position| new[position]);
        let (file, line) = manifest.map_or((None, None), |own| lines.find(own, &finding.field));
        report.findings.push(Finding {
            severity: finding.severity,
            object,
            file: file.or(source.cloned()),
            line,
            message: finding.message,
            command: command.map(|command| command.to_string()),
        });
    }
    Ok(())
}

/// Lists the objects that may have left the sync, and drops from `old` those that may only be unread.
fn compare_files(
    old: &mut Vec<&Manifest>,
    new: &[&Manifest],
    has_new_gaps: bool,
    report: &mut Report,
) {
    let directory = |own: &Manifest| {
        let file = own.file.as_ref().filter(|_| !own.is_built)?;
        Some(Path::new(file).parent()?.to_owned())
    };
    let places = new.iter().map(|m| (title(&m.object), directory(m)));
    let present = places.into_group_map();
    old.retain(|own| {
        let now = present.get(&title(&own.object));
        let subject = match now {
            None if has_new_gaps => "whether the sync deletes the object, because a part of the input was not read",
            Some(all) if !all.contains(&directory(own)) && !all.contains(&None) => {
                "whether the sync deletes the object, because its manifest has moved to a directory that the controller may not read"
            }
            _ => return true,
        };
        report.not_checked(Some(title(&own.object)), subject);
        report.incomplete = true;
        now.is_some()
    });
}

/// The manifests before and after the change.
async fn read(
    args: &CheckArgs,
    env: &Env,
    io: &mut Io<'_>,
    report: &mut Report,
) -> Result<(Manifests, Manifests), Error> {
    let (stdin, paths): (Vec<_>, Vec<_>) =
        args.paths.iter().partition(|own| *own == Path::new("-"));
    let places: Vec<_> = paths.iter().map(|path| Place::new(path)).try_collect()?;
    let (mut before, mut after) = (Manifests::default(), Manifests::default());
    let revision = match &args.from {
        Some(_) if !stdin.is_empty() => {
            return Err(Error::usage(
                "--from cannot be combined with standard input, which has no earlier revision",
            ));
        }
        Some(reference) => Some(Revision::open(reference, &places, env).await?),
        None => None,
    };
    if !stdin.is_empty() {
        after.read_input(io)?;
    }
    let mut is_broken = false;
    for (path, place) in paths.into_iter().zip(&places) {
        let earlier = revision
            .as_ref()
            .map(|own| own.place(place))
            .filter(Place::exists);
        if place.exists() {
            after.read(place, env).await?;
        } else if earlier.is_none() {
            return Err(unreadable(path, "no such file or directory"));
        }
        if let Some(earlier) = earlier {
            is_broken |= before.read(&earlier, env).await.is_err();
        }
    }
    if let Some((reference, revision)) = args.from.clone().zip(revision) {
        // A pull request that repairs the earlier revision must be able to pass.
        if is_broken {
            report.not_checked(
                None,
                &format!(
                    "What the merge does, because the files of {reference} cannot be read or built"
                ),
            );
            return Ok((Manifests::default(), after));
        }
        report.from = Some(Base {
            reference,
            commit: revision.commit,
        });
    }
    Ok((before, after))
}
