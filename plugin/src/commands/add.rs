//! `kubectl ichor add`: creates a TalosMachine, directly or by pull request, and approves it.
//! An interrupted command continues when it is repeated.

mod validate;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::future::OptionFuture;
use ichor_api::conditions::READY;
use ichor_api::machine::ClusterReference;
use ichor_api::{MachineRole, TalosMachine, TalosMachineSpec};
use ichor_k8s::conditions::node_condition;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::actions::gated::{self, Batch};
use crate::actions::write::Call;
use crate::actions::write::addition::{Addition, NewObject};
use crate::args::cluster::OfFlag;
use crate::args::examples;
use crate::args::parse::{self, parse_label};
use crate::args::write::GatedFlags;
use crate::client::access;
use crate::client::kinds;
use crate::client::resources::{self, name_of};
use crate::client::session::{DryRun, Session};
use crate::git::Object;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::ui::markdown::escape;
use crate::watch::wait;

/// Add a machine to a cluster
///
/// Creates the TalosMachine, directly or by pull request, then continues with approve. --yes accepts the fingerprint that the machine reports.
///
/// After a pull request, run the command again, or add -w to wait for the merge. A client dry run prints the manifest.
///
/// The RBAC verb `approve` is required unless the machine already runs as a Node. If the Nodes do not show which case
/// applies, the command only warns that you lack the verb. `-o json` prints the AuditRecord of the approval, preceded by
/// one with the action `add` for a change in Git.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("add worker-4 --address 10.0.0.24 --role worker", "add cp-4 --address 10.0.0.14 --role controlplane --no-approve")
)]
pub struct AddArgs {
    /// Name of the new TalosMachine
    #[arg(value_name = "NAME", value_parser = parse::name(kinds::MACHINE))]
    pub name: String,
    /// IP address or host name of the machine's Talos API, with an optional port
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    pub address: String,
    /// The role of the machine
    #[arg(long, value_parser = parse::role())]
    pub role: MachineRole,
    /// The machine's host name and Node name
    ///
    /// Defaults to NAME if Ichor configures the machine. Set it if the machine already runs in a remote cluster
    #[arg(long, value_name = "NODE", value_parser = parse::name(kinds::MACHINE_OR_NODE))]
    pub node_name: Option<String>,
    /// A label of the TalosMachine, by which patches and installers can select it
    ///
    /// Can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    pub label: Vec<(String, String)>,
    /// Only create the TalosMachine, for example for replace --with
    #[arg(long)]
    pub no_approve: bool,
    #[command(flatten)]
    pub scope: OfFlag,
    #[command(flatten)]
    pub flags: GatedFlags,
}

/// One run of the command.
struct Add<'a> {
    session: &'a Session,
    args: &'a AddArgs,
    machine: TalosMachine,
    manifest: Value,
    /// Whether Ichor sends the machine its configuration. `None` if the Nodes do not tell.
    needs_configuration: Option<bool>,
}

pub async fn run(session: &Session, args: &AddArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let cluster = args.scope.read(session, "status").await?;
    let configures = cluster.spec.talos.config_secret_ref.is_some();
    let nodes = (configures && cluster.is_local()).then(|| session.list("/api/v1/nodes", ""));
    let nodes: Option<Vec<Node>> = OptionFuture::from(nodes).await.and_then(Result::ok);
    let running = nodes
        .as_deref()
        .and_then(|nodes| running_node(nodes, &args.address));
    // A running Node keeps its name. Otherwise Ichor names the machine, if Ichor configures it.
    let node_name = args
        .node_name
        .as_ref()
        .or(running)
        .or(configures.then_some(&args.name));
    let spec = TalosMachineSpec {
        cluster_ref: ClusterReference {
            name: name_of(&cluster.metadata).to_owned(),
        },
        role: args.role,
        approved: false,
        rejected: false,
        address: args.address.clone(),
        node_name: node_name.cloned(),
        join: None,
        replace_member: None,
        drain: None,
    };
    let mut machine = TalosMachine::new(&args.name, spec);
    machine.metadata.namespace = Some(session.namespace.clone());
    machine.metadata.labels =
        (!args.label.is_empty()).then(|| args.label.iter().cloned().collect());
    validate::locally(&machine)?;
    let has_name = |node: &Node| node.metadata.name == machine.spec.node_name;
    let needs_configuration = match &nodes {
        _ if !configures || running.is_some() => Some(false),
        // A Node with that name may run at an address that its status does not list.
        Some(nodes) if !nodes.iter().any(has_name) => Some(true),
        _ => None,
    };
    let this = Add {
        session,
        args,
        needs_configuration,
        manifest: manifest(&machine),
        machine,
    };
    let exists = this.exists().await?;
    if session.dry_run == DryRun::Client {
        if !io.document(&this.manifest)? && !io.names([&this.machine]) {
            io.out(&ichor_yaml_edit::manifest(&this.manifest));
        }
        return Ok(exit::DONE);
    }
    let addition = Addition {
        session,
        object: &this,
        exists,
    };
    let added = Box::pin(addition.write(io)).await?;
    let record = addition.print(&added, io);
    let approves = !session.is_dry() && !args.no_approve && (added.is_live || session.watch);
    if approves && !session.yes && !io.in_is_terminal {
        io.result(record, [&this.machine]).await?;
        return Err(Error::usage(format!(
            "approving {} requires confirmation, but stdin is not a terminal. To accept the machine without comparing its fingerprint, add --yes. To approve it later, add --no-approve",
            args.name
        )));
    }
    // The approval prints the result. Only a change in Git has a record of its own.
    if !approves || added.git.is_some() {
        let named = (!approves).then_some(&this.machine);
        io.result(record, named).await?;
    }
    if session.dry_run == DryRun::Server {
        return Ok(exit::DONE);
    }
    if !added.is_live && session.watch {
        wait::for_creation(async || this.exists().await, io).await?;
    }
    if !added.is_live && !session.watch {
        io.hint(
            "After the change is merged and synced, approve the machine:",
            ichor("approve", &args.name),
        );
    } else if args.no_approve {
        io.hint("To approve the machine:", ichor("approve", &args.name));
    } else {
        let approval = Batch::new(Call::Approve(None), std::slice::from_ref(&args.name));
        return Box::pin(gated::run(&wait::through_outages(session), approval, io)).await;
    }
    Ok(exit::DONE)
}

/// The name of the Node that runs at `address`.
fn running_node<'n>(nodes: &'n [Node], address: &str) -> Option<&'n String> {
    let running = nodes.iter().find(|node| {
        let statuses = node.status.iter();
        let mut addresses = statuses.flat_map(|status| status.addresses.iter().flatten());
        // A failed machine's Node can outlast its address.
        addresses.any(|a| a.address == address)
            && node_condition(node, READY).is_none_or(|ready| ready.status != "Unknown")
    });
    running?.metadata.name.as_ref()
}

/// Omits `approved` and `rejected`, so that a sync does not undo an approval made by an override.
fn manifest(machine: &TalosMachine) -> Value {
    let mut manifest = json!(machine);
    if let Some(spec) = manifest["spec"].as_object_mut() {
        spec.retain(|_, value| *value != Value::Bool(false));
    }
    manifest
}

impl Add<'_> {
    /// Whether this machine has been added before. Fails if its name or address is otherwise taken.
    async fn exists(&self) -> Result<bool, Error> {
        let (session, name, wanted) = (self.session, &self.args.name, &self.machine.spec);
        let all = resources::machines(session, Some(&session.namespace), None).await?;
        let refuse = |other: &TalosMachine, cause: &str| {
            let other = name_of(&other.metadata);
            Err(
                Error::refused(format!("cannot add {name}: TalosMachine {other} {cause}."))
                    .hint("To see it:", ichor("status", other)),
            )
        };
        let Some(same) = all.iter().find(|m| name_of(&m.metadata) == name) else {
            // A replacement may take over the address of a machine that has failed or is leaving.
            let twin = all
                .iter()
                .find(|m| m.spec.address == wanted.address && !m.is_being_deleted() && m.is(READY));
            return twin.map_or(Ok(false), |twin| refuse(twin, "is running at that address"));
        };
        let has_label = |(key, value): &(String, String)| same.labels().get(key) == Some(value);
        let node_name = &self.args.node_name;
        if same.is_being_deleted() {
            refuse(same, "is being removed")
        } else if same.spec.rejected {
            refuse(same, "exists and was rejected")
        } else if (&same.spec.address, same.spec.role, &same.spec.cluster_ref)
            != (&wanted.address, wanted.role, &wanted.cluster_ref)
        {
            refuse(same, "exists with another address, role or cluster")
        } else if (node_name.is_some() && *node_name != same.spec.node_name)
            || !self.args.label.iter().all(has_label)
        {
            refuse(same, "exists with another Node name or other labels")
        } else {
            Ok(true)
        }
    }
}

impl NewObject for Add<'_> {
    const KIND: &'static str = "TalosMachine";
    const NOUN: &'static str = "machine";
    const FIELDS: &'static [&'static [&'static str]] = &[
        &["spec", "address"],
        &["spec", "role"],
        &["spec", "clusterRef", "name"],
        &["spec", "nodeName"],
    ];

    fn manifest(&self) -> &Value {
        &self.manifest
    }

    async fn validate(&self) -> Result<(), Error> {
        validate::remotely(self.session, &self.machine).await
    }

    async fn create(&self, field_manager: &str, io: &mut Io<'_>) -> Result<(), Error> {
        let session = self.session;
        if !self.args.no_approve {
            let check = |verbs| access::preflight(session, "talosmachines", &self.args.name, verbs);
            check(&["patch"]).await?;
            if self.needs_configuration != Some(false)
                && let Err(denied) = check(&["approve"]).await
            {
                if self.needs_configuration.is_some() {
                    return Err(denied.note("To only create the TalosMachine, add --no-approve."));
                }
                io.note(&format!(
                    "Warning: a machine in maintenance mode will not join: {denied}"
                ));
            }
        }
        match session.create(&self.machine, Some(field_manager)).await {
            Err(error) if error.is_unknown_outcome() && !session.is_dry() => {
                if !matches!(self.exists().await, Ok(true)) {
                    return Err(Error::failed(error.to_string())
                        .note("You can safely run the command again."));
                }
                Ok(())
            }
            result => result.map(drop),
        }
    }

    fn describe(&self, object: &Object, overridden: bool) -> Vec<String> {
        let state = if overridden {
            "**The TalosMachine already exists.** Merge this pull request to make Git match the cluster. After the sync, record the approval in Git with:"
        } else {
            "The machine does not join until it is approved. After this pull request is merged and synced, run:"
        };
        let approve = ichor("approve", &object.name).namespace(&object.namespace);
        vec![
            format!(
                "Adds {} to cluster {} as a {}.",
                escape(&object.to_string()),
                escape(&self.machine.spec.cluster_ref.name),
                self.machine.spec.role
            ),
            // By this line, a later pull request for the same machine finds this one and warns.
            "- `spec.address`: see the diff".to_owned(),
            state.to_owned(),
            format!("    {approve}"),
        ]
    }
}
