//! Undoes the last change of a TalosConfigPatch. Git is the only record of its earlier settings.
//!
//! The command searches 200 first-parent commits, from the revision that Argo CD or Flux has synced, for the last change of
//! the patch's spec or its Secret. The pull request has the text that Git had, so it contains no substituted or decrypted
//! value, and `--dry-run` prints its diff. A SOPS file is restored whole. The command refuses if that would also restore
//! other objects, or if Git has a newer change of the patch that is not synced.
//!
//! If the last commit already undid a change, the command does not apply that change again. It recognizes its own commits,
//! those of `git revert`, and any commit that restores the state of two changes ago.
//!
//! `--override` acts as `config update-patch --override --start`. It also deletes a new patch, and recreates a deleted one.

mod deleted;
mod source;

use ichor_api::history::ChangeRecord;
use ichor_api::{TalosConfigPatch, TalosConfigPatchSpec, names};
use ichor_diagnosis::advice::is_unedited;
use ichor_machine_config::{ParsedPatch, Sensitivity, on_record};
use ichor_text::{abridged, printable};
use kube::ResourceExt as _;
use serde_json::Value;

use super::select::Chosen;
use super::{Done, Options, Scene};
use crate::actions::patch;
use crate::actions::predict::{check, predict};
use crate::actions::start::WithPatch;
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::{Call, diff};
use crate::client::resources::name_of;
use crate::client::session::{DryRun, Session};
use crate::git::{Past, Work};
use crate::plan::write::Action;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::format::escaped;
use crate::ui::io::Io;
use crate::view::config::plan;
use crate::view::undo::{Report, headline};
use crate::watch::{wait, work};
use std::collections::BTreeSet;

const UNTIL_THE_MERGE: &str = "The machines return after the merge. Until then the change can reach further machines, unless you add --override.";

struct Run<'a> {
    session: &'a Session,
    scene: &'a Scene,
    name: &'a str,
    live: Option<&'a TalosConfigPatch>,
    /// The recorded changes of the patch, newest first.
    records: Vec<&'a ChangeRecord>,
    options: Options,
}

pub async fn run(
    session: &Session,
    scene: &Scene,
    name: &str,
    options: Options,
    io: &mut Io<'_>,
) -> Result<Done, Error> {
    if options.keep_spec {
        return Err(Error::usage("--keep-spec applies only to an upgrade"));
    }
    let is_own = |record: &&ChangeRecord| record.name == name && record.is_patch();
    let run = Run {
        session,
        scene,
        name,
        live: scene.patches.iter().find(|p| name_of(&p.metadata) == name),
        records: scene.changes().filter(is_own).collect(),
        options,
    };
    let mut report = Report {
        change: run.records.first().map(|own| (*own).clone()),
        ..Report::default()
    };
    io.out_lines(report.change.iter().map(|c| headline(c, session.clock())));
    let found = Box::pin(run.source()).await;
    let found = found.map_err(|error| run.pause_first(error))?;
    let past = found.as_ref().map(|found| &found.past);
    if let Some(past) = past {
        report.commit = Some(past.commit.clone());
        io.out_lines([format!("Commit: {}", past.commit)]);
    }
    run.check(past).map_err(|error| run.pause_first(error))?;
    if past.is_some_and(|past| past.is_undo) {
        let notice = format!(
            "Nothing is left to undo, because that commit restored the earlier state of patch {name}. To apply the change again, revert the commit in Git."
        );
        let mut done = Done::unchanged(report, notice, io);
        done.code = work::patches(session, scene.name(), [name], io).await?;
        return Ok(done);
    }
    if past.is_some_and(|past| run.is_restored(past)) {
        io.out_lines([format!(
            "TalosConfigPatch {name} already has its earlier state in the cluster. Git still has the change until the pull request is merged."
        )]);
    } else {
        let checked = run.preview(past, io);
        report.patch = checked.map_err(|error| run.pause_first(error))?;
        if past.is_some() && !session.overridden {
            io.out_lines([UNTIL_THE_MERGE]);
        }
    }
    let mut done = match &found {
        Some(found) if found.past.after.is_none() => {
            Box::pin(run.restore_deleted(found, io)).await?
        }
        Some(found) if run.live.is_none() => Box::pin(run.propose_deletion(found, io)).await?,
        _ => Box::pin(run.write(past, io)).await?,
    };
    done.report = report;
    if session.dry_run == DryRun::Client {
        "Nothing was changed (dry run).".clone_into(&mut done.notice);
        io.out_lines([&done.notice]);
    }
    if done.code == exit::DONE && session.follows() {
        done.code = Box::pin(run.follow(past, io)).await?;
    }
    Ok(done)
}

fn decode(manifest: &Value) -> Option<TalosConfigPatch> {
    ichor_import::decode_patch(manifest).ok()
}

fn spec_of(manifest: Option<&Value>) -> Option<TalosConfigPatchSpec> {
    Some(decode(manifest?)?.spec)
}

/// Whether the manifest alone does not tell the settings.
fn is_opaque(past: &Past) -> bool {
    let mut manifests = past.before.iter().chain(&past.after);
    past.has_variables
        || manifests.any(|own| own["sops"].is_object() || own["spec"]["patchFrom"].is_object())
}

/// The lines of `spec.patch` that the undo of an edit removes and adds. A patch shows no lines
/// if any of its settings is unknown or can hold credentials.
fn restored_lines(past: &Past) -> Vec<String> {
    let specs = [&past.after, &past.before].map(|manifest| spec_of(manifest.as_ref()));
    match specs {
        [Some(now), Some(earlier)] if !is_opaque(past) => public_edits(&now.patch, &earlier.patch),
        _ => Vec::new(),
    }
}

fn public_edits(old: &str, new: &str) -> Vec<String> {
    let is_public = |text: &str| {
        ichor_machine_config::read(text).is_ok_and(|(entries, errors)| {
            let mut all = entries.keys().map(|entry| entries.sensitivity(entry));
            errors.is_empty() && all.all(|sensitivity| sensitivity == Sensitivity::Public)
        })
    };
    let edits = (is_public(old) && is_public(new)).then(|| diff::without_context(old, new));
    let lines = edits.iter().flat_map(|edits| edits.lines());
    escaped(lines.map(|line| format!("  {line}")))
}

impl Run<'_> {
    fn refused(&self, cause: impl std::fmt::Display) -> Error {
        Error::refused(format!(
            "nothing was changed, because patch {} cannot be undone: {cause}.",
            self.name
        ))
    }

    /// A refusal must not leave the patch spreading.
    fn pause_first(&self, error: Error) -> Error {
        if !self.scene.pending().contains(self.name) || self.scene.cluster.rollout().paused {
            return error;
        }
        error.first_hint(
            "The patch continues to roll out. To pause its restarts:",
            ichor("pause", format!("tcl/{}", self.scene.name())),
        )
    }

    /// Whether an override has already restored the patch in the cluster.
    fn is_restored(&self, past: &Past) -> bool {
        let live = self.live.map(|patch| patch.spec.clone());
        past.before.is_some() == live.is_some()
            && spec_of(past.before.as_ref()) == live
            && spec_of(past.after.as_ref()) != live
    }

    /// Refuses unless the earlier state is known, and the difference in Git is the change that the cluster has received.
    fn check(&self, past: Option<&Past>) -> Result<(), Error> {
        let Some(past) = past else {
            return self.check_without_git();
        };
        let spec = |manifest: &Option<Value>| spec_of(manifest.as_ref());
        let live = self.live.map(|own| own.spec.clone());
        let is_new = self
            .live
            .is_some_and(|own| own.metadata.generation == Some(1));
        let started = |at: usize| {
            self.records
                .get(at)
                .map(|own| own.started_at.0.duration_since(past.commit.time).as_secs())
        };
        let is_recorded = match (&past.before, &past.after) {
            _ if self.is_restored(past) => true,
            (_, after) if after.is_some() != live.is_some() => false,
            (None, _) if !is_new => false,
            // Only the time tells a change in Git from one of a variable or of a Secret elsewhere.
            _ if is_opaque(past) => {
                started(0).is_none_or(|delay| delay > -CLOCKS)
                    && started(1).is_none_or(|delay| delay <= 0)
            }
            (before, after) => spec(after) == live && !(is_new && before.is_some()),
        };
        if !is_recorded {
            let cause = format!(
                "its last change in the cluster does not come from commit {}. An override, a variable or a Secret outside Git may have made it",
                past.commit
            );
            let find = ichor("where", format!("tcp/{}", self.name));
            return Err(self.refused(cause).hint("To find the manifest:", find));
        }
        let without_text = |manifest| {
            spec(manifest).map(|own| TalosConfigPatchSpec {
                patch: String::new(),
                ..own
            })
        };
        let is_text =
            past.after.is_none() || without_text(&past.before) == without_text(&past.after);
        if self.session.overridden
            && !past.is_undo
            && past.before.is_some()
            && (is_opaque(past) || !is_text)
        {
            let cause = "--override restores only spec.patch, from a manifest without variables, encryption or a Secret";
            let undo = Chosen::Patch(self.name).command(self.scene);
            return Err(self.refused(cause).hint("To open the pull request:", undo));
        }
        Ok(())
    }

    fn check_without_git(&self) -> Result<(), Error> {
        let Some(live) = self.live else {
            return Err(self
                .refused("it is deleted, and only Git keeps the settings of a deleted patch")
                .note("If you want the patch back, create it again from its manifest."));
        };
        if is_unedited(live) {
            return Ok(());
        }
        let error = self.refused(
            "it is not managed from Git, and Ichor does not keep the earlier text of a patch",
        );
        let machines = self.scene.machines.iter();
        let entries = machines
            .clone()
            .flat_map(on_record)
            .filter(|e| e.patch == self.name);
        let titles = entries.map(|entry| ichor_machine_config::title(&entry.map, &entry.key));
        let titles = Vec::from_iter(titles.collect::<BTreeSet<_>>());
        let recoveries = machines.filter_map(|machine| machine.recovery());
        let mut recent = titles.clone();
        recent.retain(|title| recoveries.clone().any(|r| r.entries.contains(title)));
        let settings = if titles.is_empty() {
            String::new()
        } else if recent.is_empty() {
            format!("The patch sets {}.", abridged(&titles, 10))
        } else {
            format!("The last change set {}.", abridged(&recent, 10))
        };
        let settings = printable(&settings);
        Err(match &live.spec.patch_from {
            Some(source) => error.hint(
                format!("{settings} To edit its Secret:").trim_start(),
                ichor_text::shell::Command::new("kubectl edit secret")
                    .arg(&source.secret_key_ref.name),
            ),
            None => error.hint(
                format!("{settings} To edit the patch:").trim_start(),
                ichor("config update-patch", self.name),
            ),
        })
    }

    /// Shows how each machine returns, and refuses to drop an adopted value.
    fn preview(&self, past: Option<&Past>, io: &mut Io<'_>) -> Result<Option<plan::Patch>, Error> {
        let (scene, name) = (self.scene, self.name);
        let before = past.and_then(|past| past.before.as_ref());
        let mut report = plan::Report::default();
        let proposed = match (before.map(decode), self.live) {
            (Some(None), _) | (None, None) => None,
            (Some(Some(mut patch)), _) => {
                patch
                    .metadata
                    .namespace
                    .clone_from(&scene.cluster.metadata.namespace);
                Some(ParsedPatch::new(patch))
            }
            (None, Some(live)) => {
                let mut deleted = ParsedPatch::new(live.clone());
                deleted.patch.spec.target = ichor_api::target::MachineTarget {
                    machines: Some(Vec::new()),
                    ..Default::default()
                };
                Some(deleted)
            }
        };
        let fate = match (before, past.is_some_and(|past| past.after.is_none())) {
            (None, _) => "is new, and will be deleted",
            (_, true) => "will be restored",
            (_, false) => "will return to its state before that commit",
        };
        io.out_lines([format!("TalosConfigPatch {name} {fate}.")]);
        io.out_lines(past.map(restored_lines).unwrap_or_default());
        let is_hidden = before.is_some() && past.is_some_and(is_opaque);
        if let Some(proposed) = proposed.filter(|own| !is_hidden || own.entries.is_ok()) {
            report.patches.push(match before {
                Some(_) if !is_hidden => check(&proposed, true, &scene.cluster, &scene.machines),
                _ => plan::Patch {
                    name: name.to_owned(),
                    ..plan::Patch::default()
                },
            });
            predict(
                &mut report,
                vec![proposed],
                patch::parse(scene.patches.clone(), std::slice::from_ref(&scene.cluster)),
                &scene.machines,
            );
        }
        let dropped = report.paths(|own| own.action == plan::Action::Remove);
        if !dropped.is_empty() {
            let cause = format!(
                "that would remove {}, which the patch has adopted from the machines",
                printable(&abridged(&dropped, 10))
            );
            return Err(self.refused(cause).hint(
                "To edit the patch instead:",
                ichor("config update-patch", name),
            ));
        }
        if before.is_some() || report.patches.iter().any(|own| !own.groups.is_empty()) {
            io.out_lines(report.lines(self.session.format(io).width));
        }
        let mut others = scene.pending();
        // With --override, the start names them.
        others.retain(|own| *own != name && !self.session.overridden);
        let notes = [
            (
                "These values stay on the machines",
                report.paths(|own| own.action == plan::Action::Release),
            ),
            (
                "These settings return only with a reboot",
                report.paths(plan::Change::needs_reboot),
            ),
            (
                "These pending patches go along, because a machine receives its patches together",
                Vec::from_iter(others),
            ),
        ];
        let notes = notes.iter().filter(|(_, names)| !names.is_empty());
        io.out_lines(
            notes.map(|(text, names)| format!("{text}: {}.", printable(&abridged(names, 10)))),
        );
        if is_hidden {
            io.out_lines([
                "Not checked: the values that come from variables, encryption or a Secret.",
            ]);
        }
        Ok(report.patches.pop())
    }

    /// Restores an edited patch, or deletes a new one.
    async fn write(&self, past: Option<&Past>, io: &mut Io<'_>) -> Result<Done, Error> {
        let session = self.session;
        let before = past.and_then(|past| past.before.as_ref());
        let restore = past.map(|past| Work::Restore(past.earlier.clone()));
        let call = before
            .zip(restore.as_ref())
            .map_or(Call::DeletePatch, |(manifest, restore)| {
                Call::RestorePatch(&manifest["spec"]["patch"], restore)
            });
        let summary = past
            .map(|past| format!("Undo commit {}", past.commit.id))
            .unwrap_or_default();
        let start = Box::pin(self.start(io)).await?;
        let confirmed = session.with_consent();
        let write = GatedWrite {
            summary: &summary,
            is_undo: true,
            start: start.as_ref(),
            ..GatedWrite::new(&confirmed, call, self.name)
        };
        // A dry run has no prompt, and its write makes the same checks.
        if !session.is_dry() {
            write.preflight().await?;
        }
        let title = Chosen::Patch(self.name).title();
        self.scene.confirm(session, &title, io)?;
        let ended = write.perform(io).await?;
        Ok(Done {
            code: ended.code,
            written: ended.written,
            ..Done::default()
        })
    }

    /// With `--override` or `--ignore-checks`, the marker that starts the restored patch.
    async fn start(&self, io: &mut Io<'_>) -> Result<Option<WithPatch>, Error> {
        let (overridden, ignore_checks) = (self.session.overridden, self.options.ignore_checks);
        if !overridden && !ignore_checks {
            return Ok(None);
        }
        if !overridden {
            return Err(Error::usage(
                "for a patch, --ignore-checks requires --override",
            ));
        }
        let (session, all) = (self.session.with_consent(), [self.name.to_owned()]);
        let mut start = WithPatch::prepare(&session, self.name, &all, io).await?;
        if ignore_checks {
            io.out_lines(start.ignore_checks());
        }
        Ok(Some(start))
    }

    async fn follow(&self, past: Option<&Past>, io: &mut Io<'_>) -> Result<u8, Error> {
        let before = past.and_then(|past| past.before.as_ref());
        let live = serde_json::json!(self.live);
        let is_restored = |object: &Value| match before {
            None => object.is_null(),
            Some(_) if past.is_some_and(is_opaque) => {
                !object.is_null()
                    && (object["spec"] != live["spec"] || object["status"] != live["status"])
            }
            Some(before) => spec_of(Some(object)) == spec_of(Some(before)),
        };
        let (session, name) = (self.session, self.name);
        wait::for_sync(session, Action::UpdatePatch, name, is_restored, io).await?;
        work::patches(session, self.scene.name(), [name], io).await
    }

    /// Whether `undo --override` has created the patch, and no sync has changed it since.
    fn is_recreated(&self) -> bool {
        self.live.is_some_and(|patch| {
            is_unedited(patch) && patch.annotations().contains_key(names::UNDOES)
        })
    }
}

/// The seconds by which the clocks of a committer and of the cluster may differ.
const CLOCKS: i64 = 120;

#[cfg(test)]
mod tests {
    use super::public_edits;

    #[test]
    fn only_the_lines_of_patches_without_credentials_are_shown() {
        let pods =
            |count| format!("machine:\n  kubelet:\n    extraConfig:\n      maxPods: {count}");
        assert_eq!(
            public_edits(&pods(7), &pods(200)),
            [
                "  @@ line 4 @@",
                "  -      maxPods: 7",
                "  +      maxPods: 200"
            ]
        );
        for hidden in [
            "machine: {registries: {config: {a.example: {auth: {username: a, password: b}}}}}",
            "machine: {env: {TOKEN: b}}",
            "machine: {files: [{path: /var/a, op: create, content: b}]}",
            "{apiVersion: v1alpha1, kind: FutureConfig, token: b}",
        ] {
            assert_eq!(public_edits(&pods(7), hidden), [""; 0], "{hidden}");
            assert_eq!(public_edits(hidden, &pods(7)), [""; 0], "{hidden}");
        }
    }
}
