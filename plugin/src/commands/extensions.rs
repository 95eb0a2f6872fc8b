//! `kubectl ichor extensions`: lists, adds and removes system extensions by name.

pub mod edit;
mod entries;
mod list;
mod names;

use clap::{Args, Subcommand};
use ichor_api::target::{MachineSelector, MachineTarget};
use ichor_api::{MachineRole, TalosCluster, TalosMachine};
use ichor_rules::membership::may_be_member;
use ichor_rules::mode::unknown_effect;
use ichor_text::printable;
use ichor_upgrade::extensions::has_booted;
use ichor_upgrade::{FactoryRepository, GENERIC, Installer, Version, running};

use self::edit::{ExtensionsArgs, Verb};
use crate::args::cluster::OfFlag;
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// List, add and remove system extensions
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("extensions list --available", "extensions add iscsi-tools --role worker", "extensions remove gvisor --machine worker-1")
)]
pub struct ExtensionsCommand {
    #[command(subcommand)]
    pub action: ExtensionsAction,
}

/// The subcommands of `extensions`.
#[derive(Subcommand, Clone, Debug)]
pub enum ExtensionsAction {
    /// List the extensions that the machines run
    #[command(after_help = examples!("extensions list --available"))]
    List {
        /// The machines.
        #[command(flatten)]
        scope: ExtensionsScope,
        /// List the extensions that the Image Factory offers for the cluster's Talos version instead
        #[arg(long)]
        available: bool,
    },
    /// Add extensions, which reboots the machines
    ///
    /// Opens a pull request if Git manages the TalosCluster. A direct change requires the RBAC verb override, because an installer runs as root. A server dry run uploads the schematic.
    #[command(after_help = examples!("extensions add iscsi-tools --role worker -w"))]
    Add {
        #[command(flatten)]
        args: ExtensionsArgs,
        /// Remove this extension in the same installation
        #[arg(long, value_name = "EXTENSION")]
        replace: Option<String>,
    },
    /// Remove extensions, which reboots the machines
    ///
    /// Opens a pull request if Git manages the TalosCluster. A direct change requires the RBAC verb override, because an installer runs as root. A server dry run uploads the schematic.
    #[command(after_help = examples!("extensions remove gvisor --machine worker-1"))]
    Remove(ExtensionsArgs),
}

/// The machines of `extensions`, and their Image Factory.
#[derive(Args, Clone, Debug)]
pub struct ExtensionsScope {
    /// Select the machines with this role. Defaults to all machines
    #[arg(long, value_parser = parse::role(), conflicts_with_all = ["machine", "selector"])]
    pub role: Option<MachineRole>,
    /// Select these TalosMachines or Nodes
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', conflicts_with = "selector", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE))]
    pub machine: Vec<String>,
    /// Select machines by TalosMachine labels (not Node labels)
    #[arg(short = 'l', long, value_name = "LABELS", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub selector: Option<String>,
    /// URL of the Image Factory. Defaults to ICHOR_FACTORY, then the registry of each machine's installer
    #[arg(long, value_name = "URL")]
    pub factory: Option<String>,
    #[command(flatten)]
    pub cluster: OfFlag,
}

pub async fn run(
    session: &Session,
    args: &ExtensionsCommand,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (verb, args) = match &args.action {
        ExtensionsAction::List { scope, available } => {
            return Box::pin(list::run(session, scope, *available, io)).await;
        }
        ExtensionsAction::Add { args, replace } => (Verb::Add(replace.as_deref()), args),
        ExtensionsAction::Remove(args) => (Verb::Remove, args),
    };
    Box::pin(edit::run(session, verb, args, io)).await
}

/// A cluster, and the machines that a command is about.
struct Selection {
    cluster: TalosCluster,
    /// All of its machines that are not rejected.
    machines: Vec<TalosMachine>,
    /// The names of the selected ones.
    names: Vec<String>,
    /// The targets that express the selection, and so also cover machines that join later.
    targets: Vec<MachineTarget>,
}

impl Selection {
    async fn read(session: &Session, scope: &ExtensionsScope) -> Result<Self, Error> {
        let namespace = &session.namespace;
        let cluster = scope.cluster.read(session, "extensions list").await?;
        let cluster_name = name_of(&cluster.metadata);
        let mut machines =
            resources::machines(session, Some(namespace), Some(cluster_name)).await?;
        machines.retain(|m| !m.spec.rejected);
        machines.sort_by(|a, b| {
            ichor_api::rollout::natural_order(name_of(&a.metadata), name_of(&b.metadata))
        });
        let (mut chosen, mut targets) = (Vec::new(), Vec::<MachineTarget>::new());
        for name in &scope.machine {
            let machine = find(session, name).await?;
            if machine.spec.cluster_ref.name != cluster_name || !has_installer(&cluster, &machine) {
                return Err(Error::usage(format!(
                    "{name} is not a member of TalosCluster {cluster_name}"
                )));
            }
            chosen.push(machine);
        }
        if let Some(labels) = &scope.selector {
            chosen = resources::labelled(session, namespace, labels).await?;
            targets.extend(equality_selector(labels).map(|selector| MachineTarget {
                selector: Some(selector),
                ..MachineTarget::default()
            }));
        } else if scope.machine.is_empty() {
            let roles = [MachineRole::ControlPlane, MachineRole::Worker].into_iter();
            let roles = roles.filter(|role| scope.role.is_none_or(|only| only == *role));
            targets.extend(roles.map(|role| MachineTarget {
                role: Some(role),
                ..MachineTarget::default()
            }));
        }
        let is_selected = |m: &&TalosMachine| {
            let is_chosen = chosen.iter().any(|c| c.metadata.name == m.metadata.name);
            let has_role = targets.iter().any(|t| t.role == Some(m.spec.role));
            (is_chosen || has_role) && has_installer(&cluster, m)
        };
        let names = machines.iter().filter(is_selected);
        let names: Vec<_> = names.map(|m| name_of(&m.metadata).to_owned()).collect();
        if names.is_empty() {
            return Err(Error::failed(format!(
                "no member of TalosCluster {cluster_name} is selected"
            ))
            .hint(
                "To list the machines:",
                ichor("status", cluster_name).words("-o wide"),
            ));
        }
        Ok(Self {
            cluster,
            machines,
            names,
            targets,
        })
    }

    fn selected(&self) -> impl Iterator<Item = &TalosMachine> {
        let is_selected = |m: &&TalosMachine| self.names.iter().any(|n| n == name_of(&m.metadata));
        self.machines.iter().filter(is_selected)
    }

    /// The Talos version whose extensions are on offer to `machine`: its target, or else the newest running one.
    fn version(&self, machine: Option<&TalosMachine>) -> Result<Version, Error> {
        let pin = machine.and_then(|machine| self.cluster.pinned_version(machine));
        let target = pin.or(self.cluster.spec.talos.version.as_deref());
        let members = self.machines.iter().filter(|m| may_be_member(m));
        let newest = members.filter_map(|m| running::talos(m).ok()).max();
        let version = target.and_then(|text| text.parse().ok()).or(newest);
        version.ok_or_else(|| Error::would_wait("no machine has reported its Talos version"))
    }

    /// The repository of the machine's entry, which it may not have booted yet, or of its running system.
    fn repository(&self, machine: &TalosMachine) -> Result<String, Error> {
        // The generic installer stands for the empty schematic.
        if let Some(entry) = self.cluster.installer_entry(machine)
            && !(entry.repository.ends_with(GENERIC) && has_booted(machine, entry))
        {
            return Ok(entry.repository.clone());
        }
        if let Some(cause) = unknown_effect(&self.cluster) {
            let name = name_of(&machine.metadata);
            return Err(Error::would_wait(format!(
                "the schematic of {name} is unknown, because {cause}"
            )));
        }
        let installer = running::talos(machine).and_then(|v| Installer::like_running(machine, &v));
        let installer = installer.map_err(|blocker| Error::would_wait(blocker.message))?;
        Ok(installer.repository)
    }
}

/// Whether Ichor decides the machine's installer. One that has not joined needs an entry for that.
fn has_installer(cluster: &TalosCluster, machine: &TalosMachine) -> bool {
    may_be_member(machine)
        || (cluster.installer_entry(machine).is_some() && !machine.is_being_deleted())
}

/// The parts of `repository`, which is the installer of `machine`.
fn from_factory<'r>(
    repository: &'r str,
    machine: &TalosMachine,
) -> Result<FactoryRepository<'r>, Error> {
    FactoryRepository::parse(repository).ok_or_else(|| {
        Error::failed(format!(
            "{} has no schematic to edit, because it uses the custom installer {}",
            name_of(&machine.metadata),
            printable(repository)
        ))
        .note("Build the extension into that image, or select other machines with --machine.")
    })
}

/// Converts a label selector that consists only of `KEY=VALUE` terms.
fn equality_selector(labels: &str) -> Option<MachineSelector> {
    let terms = labels.split(',').map(|term| {
        let (key, value) = term.split_once('=').filter(|(key, _)| !key.contains('!'))?;
        Some((
            key.trim().to_owned(),
            value.trim_start_matches('=').trim().to_owned(),
        ))
    });
    Some(MachineSelector {
        match_labels: terms.collect::<Option<_>>()?,
        ..MachineSelector::default()
    })
}
