//! `extensions add` and `extensions remove`: register edited schematics, and set their installers.
//!
//! The schematic is uploaded to the factory from which it was read. With `--factory`, as for machines that pull from a
//! mirror, the installer keeps its registry. The commands refuse while an open pull request changes the installers, or while
//! Git and the cluster differ: the user has to merge or close the pull request, and wait for the sync.

use clap::Args;
use ichor_api::TalosMachine;
use ichor_api::upgrade::{Component, InstallerChoice};
use ichor_text::shell::Command;
use ichor_text::{abridged, printable};
use ichor_upgrade::FactoryRepository;
use ichor_upgrade::extensions::contains;
use itertools::Itertools as _;
use serde_json::Value;

use super::entries::{self, Assignment};
use super::names::{is_named, resolve};
use super::{ExtensionsScope, Selection, from_factory};
use crate::actions::upgrade;
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::gather::Gathered;
use crate::actions::write::{Call, Targets};
use crate::args::write::GatedFlags;
use crate::client::access;
use crate::client::factory::{Factories, Factory, Schematic};
use crate::client::resources::name_of;
use crate::client::session::{DryRun, Session};
use crate::plan::upgrade::preview;
use crate::plan::write::{Action, Reason, WritePlan, plan_write};
use crate::ui::error::{Error, exit, ichor};
use crate::ui::format::escaped;
use crate::ui::io::Io;
use crate::watch::wait;

/// Arguments of `extensions add` and `extensions remove`.
#[derive(Args, Clone, Debug)]
pub struct ExtensionsArgs {
    /// Names of extensions, such as iscsi-tools or siderolabs/iscsi-tools
    #[arg(value_name = "EXTENSION", required = true)]
    pub names: Vec<String>,
    #[command(flatten)]
    pub scope: ExtensionsScope,
    /// Make the change even if the installation is blocked. It starts once the cause is fixed
    #[arg(long)]
    pub queue: bool,
    #[command(flatten)]
    pub flags: GatedFlags,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb<'a> {
    /// With the extension that the new ones replace.
    Add(Option<&'a str>),
    Remove,
}

/// The selected machines that share an installer.
struct Group<'m> {
    repository: FactoryRepository<'m>,
    machines: Vec<&'m TalosMachine>,
    factory: Factory,
    schematic: Schematic,
    /// The extensions after the change.
    extensions: Vec<String>,
}

pub(super) async fn run(
    session: &Session,
    verb: Verb<'_>,
    args: &ExtensionsArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    if session.dry_run == DryRun::Client {
        io.require_format(&[], "extensions --dry-run=client")?;
    }
    let factories = Factories {
        flag: args.scope.factory.as_deref(),
        env: &session.env,
    };
    let selection = Selection::read(session, &args.scope).await?;
    let repositories = selection.selected().map(|m| selection.repository(m));
    let repositories: Vec<_> = repositories.try_collect()?;
    let mut groups = groups(&selection, &repositories, factories).await?;
    edit(session, &selection, &mut groups, verb, args).await?;
    let is_changed = groups.iter().any(Group::is_changed);
    if is_changed {
        check_hold(session, &selection, verb)?;
        session.require_terminal(io)?;
    }
    if session.dry_run == DryRun::Client {
        let changed = groups.iter().filter(|group| group.is_changed());
        let mut lines: Vec<_> = changed.flat_map(|g| g.upload("Would upload")).collect();
        let effect = if is_changed {
            "Each of these machines would be drained, installed and rebooted.\nNot checked: what may block that. To check it, use --dry-run=server."
        } else {
            "No schematic would change."
        };
        lines.push(effect.to_owned());
        io.out_lines(lines);
        return Ok(exit::DONE);
    }

    if is_changed {
        Box::pin(check_permission(session, &selection)).await?;
    }
    let mut assignments = Vec::new();
    for group in &groups {
        assignments.push(group.register(&selection, io).await?);
    }
    let (old, machines) = (&selection.cluster, &selection.machines);
    let installers = entries::rewritten(old, machines, &assignments, &selection.targets);
    if installers.len() > entries::LIMIT {
        return Err(Error::refused(format!(
            "spec.upgrades.installers was not changed, because it would have more than {} entries. Replace entries that name machines with roles or selectors",
            entries::LIMIT
        )));
    }
    let base = upgrade::installers(old.installers());
    let changes = [upgrade::installers(&installers)];
    let notes = future_machines(old.installers(), &installers);
    let mut cluster = old.clone();
    cluster.spec.upgrades.get_or_insert_default().installers = installers;
    let preview = if base == changes[0] {
        io.note("No selected machine needs another schematic.");
        None
    } else {
        let mut preview = preview(session, &cluster, factories).await?;
        preview.notes.extend(notes);
        Some(preview)
    };
    let name = name_of(&cluster.metadata);

    // Without a change, an override only opens the pull request that an earlier one could not.
    let mut overrides = cluster.status.iter().flat_map(|status| &status.overrides);
    let was_overridden = overrides.any(|record| record.kind == Action::Extensions.kind());
    let call = Call::Extensions(Targets {
        fields: &changes,
        base: Some(&base),
    });
    let write = GatedWrite {
        summary: &summary(verb, args, &groups),
        overridden: session.overridden && (preview.is_some() || was_overridden),
        ..GatedWrite::new(session, call, name)
    };
    let code = upgrade::submit(write, None, preview.as_ref(), args.queue, io).await?;
    if code == exit::DONE && session.follows() {
        let has_change = |object: &Value| preview.is_none() || changes[0].is_made(object);
        wait::for_sync(session, Action::Extensions, name, has_change, io).await?;
        return Box::pin(crate::watch::upgrade::run(session, name, &[], io)).await;
    }
    if code == exit::DONE && !session.is_dry() && preview.is_some_and(|p| !p.plan.is_up_to_date()) {
        io.hint(
            "To watch the installation, once the cluster has the change:",
            ichor("upgrade", name).words("-w"),
        );
    }
    Ok(code)
}

/// A new installer ends a hold, which would also restart the upgrade that was canceled or rolled back.
/// Only a removal can fix the schematic that was rolled back; an addition would install it again.
fn check_hold(session: &Session, selection: &Selection, verb: Verb<'_>) -> Result<(), Error> {
    let cluster = &selection.cluster;
    let target = cluster.target_id(Component::Talos);
    let Some(hold) = cluster
        .upgrade_hold()
        .filter(|hold| hold.targets.contains(&target))
    else {
        return Ok(());
    };
    let is_held = |name: &String| hold.machines.is_empty() || hold.machines.contains(name);
    let plan = ichor_upgrade::plan(cluster, &selection.machines);
    let restarts = plan
        .hops
        .iter()
        .filter(|hop| hop.component == Component::Talos)
        .any(|hop| {
            let mut held = hop.machines.iter().filter(|m| is_held(&m.name));
            held.any(|m| {
                verb != Verb::Remove || m.from < hop.to || !selection.names.contains(&m.name)
            })
        });
    if !restarts || !selection.names.iter().any(is_held) {
        return Ok(());
    }
    let object = format!("tcl/{}", name_of(&cluster.metadata));
    Err(Error::would_wait(format!(
        "the extensions were not changed, because that would restart an upgrade that is held: {}. Set spec.talos.version and spec.upgrades.installers to what the machines run, or continue that upgrade first:\n  {}{}",
        printable(&hold.message),
        ichor("resume", object),
        session.here()
    )))
}

/// Admission would refuse the write only after the upload and the prompt.
async fn check_permission(session: &Session, selection: &Selection) -> Result<(), Error> {
    let (action, name) = (Action::Extensions, name_of(&selection.cluster.metadata));
    if !session.overridden && selection.cluster.spec.gitops.is_some() {
        let gathered = Gathered::read(session, action, name, false).await?;
        match plan_write(&gathered.snapshot(action, None, false)) {
            WritePlan::Refused {
                reason: Reason::CannotTell,
                message,
            } => return Err(Error::refused(message)),
            WritePlan::Direct => {}
            // A change in Git needs the schematic, but no permission in the cluster.
            _ => return Ok(()),
        }
    }
    let review = access::override_of(session, action.resource(), name);
    access::require(session, &review, &[review.verb, "patch"]).await
}

/// The change for the description of a pull request.
fn summary(verb: Verb<'_>, args: &ExtensionsArgs, groups: &[Group<'_>]) -> String {
    let changed = groups
        .iter()
        .filter(|group| group.is_changed())
        .flat_map(|group| &group.machines);
    let machines: Vec<_> = changed.map(|machine| name_of(&machine.metadata)).collect();
    let (extensions, names) = (args.names.join(", "), ichor_text::abridged(&machines, 10));
    match verb {
        _ if machines.is_empty() => String::new(),
        Verb::Add(None) => format!("Add {extensions} to {names}."),
        Verb::Add(Some(old)) => format!("Replace {old} with {extensions} on {names}."),
        Verb::Remove => format!("Remove {extensions} from {names}."),
    }
}

/// What the changed entries mean for machines that are added later.
fn future_machines(old: &[InstallerChoice], new: &[InstallerChoice]) -> Vec<String> {
    let changed = new.iter().filter(|entry| !old.contains(entry));
    let notes = changed.map(|entry| match entry.target.machines {
        Some(_) => "This change applies only to the current machines. To include machines that are added later, use --role or --selector.",
        None => "Machines that are added later with the same role or labels also get this installer, including its overlay, kernel arguments and Secure Boot setting.",
    });
    notes.sorted().dedup().map(str::to_owned).collect()
}

/// Reads the schematic of each repository. `repositories` has one item for each selected machine.
async fn groups<'m>(
    selection: &'m Selection,
    repositories: &'m [String],
    factories: Factories<'_>,
) -> Result<Vec<Group<'m>>, Error> {
    let mut groups: Vec<Group<'m>> = Vec::new();
    for (machine, name) in selection.selected().zip(repositories) {
        let repository = from_factory(name, machine)?;
        if let Some(group) = groups.iter_mut().find(|g| g.repository == repository) {
            group.machines.push(machine);
            continue;
        }
        let factory = factories.of(repository.factory)?;
        let schematic = factory.schematic(repository.schematic).await?;
        groups.push(Group {
            repository,
            machines: vec![machine],
            factory,
            extensions: schematic.extensions(),
            schematic,
        });
    }
    Ok(groups)
}

/// Sets the extensions of each group. Fails for an unknown name, before anything is uploaded.
async fn edit(
    session: &Session,
    selection: &Selection,
    groups: &mut [Group<'_>],
    verb: Verb<'_>,
    args: &ExtensionsArgs,
) -> Result<(), Error> {
    let mut list = Command::new("kubectl ichor extensions list --available");
    for (flag, value) in [
        ("--of", &args.scope.cluster.of),
        ("--factory", &args.scope.factory),
    ] {
        if let Some(value) = value {
            list = list.flag(flag, value);
        }
    }
    let list = format!("{list}{}", session.here());
    // An extension that the target version has dropped can still be removed.
    let entries = selection
        .selected()
        .filter_map(|m| selection.cluster.installer_entry(m));
    let mut present: Vec<String> = entries.flat_map(|entry| entry.extensions.clone()).collect();
    present.extend(groups.iter().flat_map(|group| group.extensions.clone()));
    for group in groups {
        let version = selection.version(group.machines.first().copied())?;
        let current = match verb {
            Verb::Add(_) => &group.extensions,
            Verb::Remove => &present,
        };
        let mut absent: Vec<&String> = args.names.iter().collect();
        absent.retain(|typed| !current.iter().any(|name| is_named(name, typed)));
        let offered = if absent.is_empty() {
            Vec::new()
        } else {
            group.factory.extensions(&version).await?
        };
        let mut known: Vec<&str> = offered.iter().map(AsRef::as_ref).collect();
        if verb == Verb::Remove {
            known.extend(present.iter().map(String::as_str));
        }
        let resolved = absent
            .iter()
            .map(|typed| resolve(typed, &known, &version, &list));
        let resolved = resolved.collect::<Result<Vec<_>, _>>()?;
        match verb {
            Verb::Add(replaced) => {
                if let Some(typed) = replaced {
                    let known: Vec<_> = present.iter().map(String::as_str).collect();
                    let old = resolve(typed, &known, &version, &list)?;
                    group.extensions.retain(|name| !is_named(name, &old));
                }
                // The order is part of the ID, and the factory's own form sorts the list.
                let is_sorted = group.extensions.is_sorted();
                for name in resolved {
                    if !contains(&group.extensions, &name) {
                        group.extensions.push(name);
                    }
                }
                if is_sorted {
                    group.extensions.sort();
                }
            }
            Verb::Remove => group.extensions.retain(|name| {
                !contains(&resolved, name) && !args.names.iter().any(|typed| is_named(name, typed))
            }),
        }
    }
    Ok(())
}

impl<'m> Group<'m> {
    fn is_changed(&self) -> bool {
        self.extensions != self.schematic.extensions()
    }

    /// Describes the upload. Other fields are only named, because their values can be secret.
    fn upload(&self, verb: &str) -> Vec<String> {
        let names: Vec<_> = self.machines.iter().map(|m| name_of(&m.metadata)).collect();
        let (url, registry) = (&self.factory.url, self.repository.factory);
        let listed = |text: String| {
            if text.is_empty() {
                "<none>".to_owned()
            } else {
                text
            }
        };
        let mut lines = vec![
            format!("{verb} a schematic to {url}"),
            format!("  Machines:    {}", abridged(&names, 8)),
            format!("  Based on:    {}", self.repository.schematic),
            format!("  Extensions:  {}", listed(self.extensions.join(", "))),
            format!(
                "  Unchanged:   {}",
                listed(self.schematic.other_fields().join(", "))
            ),
        ];
        if !url.as_str().ends_with(&format!("//{registry}/")) {
            lines.push(format!(
                "  Pulled from: {registry}, which must serve this factory's images"
            ));
        }
        escaped(lines)
    }

    /// Uploads the schematic if it has changed, and returns the machines whose entry must change.
    async fn register(
        &self,
        selection: &Selection,
        io: &mut Io<'_>,
    ) -> Result<Assignment<'m>, Error> {
        let mut machines = self.machines.clone();
        let id = if self.is_changed() {
            let schematic = self.schematic.with_extensions(&self.extensions);
            let schematic = schematic.ok_or_else(|| Error::failed(format!("cannot edit the schematic of {}", printable(&self.repository.to_string()))).note("Register the new schematic yourself, and name its installer in spec.upgrades.installers."))?;
            io.note(&format!("{}\n", self.upload("Uploading").join("\n")));
            self.factory.register(&schematic).await?
        } else {
            // Only correct a list that names an extension which the schematic lacks.
            machines.retain(|machine| {
                let entry = selection.cluster.installer_entry(machine);
                entry.is_some_and(|e| {
                    e.extensions
                        .iter()
                        .any(|name| !contains(&self.extensions, name))
                })
            });
            self.repository.schematic.to_owned()
        };
        let repository = FactoryRepository {
            schematic: &id,
            ..self.repository
        };
        Ok(Assignment {
            overlay: self.schematic.overlay().map(str::to_owned),
            repository: repository.to_string(),
            extensions: self.extensions.clone(),
            machines,
        })
    }
}
