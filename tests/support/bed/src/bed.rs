//! The test cluster, called a bed: control plane, simulated machines, kubelets, proxy and agents.

mod api_service;
mod nodes;
pub mod objects;
mod options;
mod restore;
pub mod workloads;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{HEALTHY, JOINED};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use serde::Serialize;
use tokio_util::task::AbortOnDropHandle;

use crate::agents::{AgentOptions, Agents, is_agent, service_account_token, write_private};
use crate::assets::{ControlPlanePrograms, own_program};
use crate::controlplane::users::{Context, kubeconfig_with_token};
use crate::controlplane::{ControlPlane, ControlPlaneOptions, Storage};
use crate::egress::Egress;
use crate::error::{BedError, Result};
#[cfg(feature = "real")]
use crate::gitops::real::RealGitOps;
use crate::gitops::{self, GitOps, Manager, Parts};
use crate::kubelet::{Kubelets, NodeIdentity, NodeRole};
use crate::process::{Process, Supervisor};
use crate::proxy::ApiProxy;
use crate::scheduler;
use crate::sim::{NamedWorker, Role, SimCluster, SimOptions, TalosVersion};
use crate::wait::until;

use objects::Machine;
pub use options::{AgentPlacement, BedOptions, EtcdMode, Progress, RealNodes};

/// The Node for the agent's pods, unless they run on the managed machines.
pub const AGENT_NODE: &str = "agents";

/// The version that the kubelets report: that of the control plane.
const KUBERNETES: &str = "v1.36.3";

/// A running test bed. Dropping it stops everything that it started.
///
/// The test bed and its clients are bound to the tokio runtime that created them. Create each
/// client on the runtime that uses it ([`client`](Self::client)).
pub struct Bed {
    // The fields are declared in drop order.
    agents: Option<Agents>,
    publisher: Option<Process>,
    #[cfg(feature = "real")]
    real_gitops: Option<RealGitOps>,
    tasks: Vec<AbortOnDropHandle<()>>,
    kubelets: Arc<Kubelets>,
    proxy: ApiProxy,
    egress: Egress,
    plane: ControlPlane,
    sim: SimCluster,
    factory: ichor_image_factory::Server,
    nodes: Vec<NodeInfo>,
    spare: Option<NodeInfo>,
    pending: Option<NodeInfo>,
    gitops: Option<GitOps>,
    sockets: PathBuf,
    kubeconfig: PathBuf,
    state: PathBuf,
    options: BedOptions,
    supervisor: Arc<Supervisor>,
}

/// A node's details at the time the test bed started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeInfo {
    /// Name of the machine, its TalosMachine and its Node.
    pub name: String,
    /// `controlplane` or `worker`.
    pub role: &'static str,
    /// The address of the Talos API.
    pub address: String,
}

impl Bed {
    /// Starts a test bed and waits until it is ready. Reports each step to `options.progress`.
    pub async fn start(options: BedOptions) -> Result<Self> {
        if options.control_planes == 0 && options.real.is_none() {
            return Err(BedError::Refused(
                "a cluster needs at least one control plane".to_owned(),
            ));
        }
        if options.agents > 2 {
            return Err(BedError::Refused(format!(
                "cannot run {} agents: at most two replicas are supported",
                options.agents
            )));
        }
        let version = TalosVersion::parse(&options.talos).ok_or_else(|| {
            BedError::Refused(format!(
                "Talos {} is not supported: the simulator has 1.13 and 1.14",
                options.talos
            ))
        })?;
        // Another provider may already be installed; either works.
        let _ = rustls::crypto::ring::default_provider().install_default();
        note_start();
        let say = Arc::clone(&options.progress);
        let programs = ControlPlanePrograms::find(|line| say(line)).await?;
        let agent_program = match options.agents {
            0 => None,
            _ => Some(agent_program(&options).await?),
        };

        // Use a short path: Unix socket paths are limited to about 100 bytes.
        let sockets = temporary("ichor-bed-")?;
        let (state, supervisor) = if let Some(state) = &options.state {
            fs::create_dir_all(state).map_err(|e| BedError::file(state, e))?;
            let state = fs::canonicalize(state).map_err(|e| BedError::file(state, e))?;
            let supervisor = Supervisor::new(&state, &[&sockets])?;
            (state, supervisor)
        } else {
            let state = temporary("ichor-state-")?;
            let supervisor = Supervisor::new(&state, &[&sockets, &state])?;
            (state, supervisor)
        };

        let egress = Egress::start(&sockets.join("egress.sock"))?;
        let start_sim = async {
            let mut sim = SimOptions::new(
                state.join("machines"),
                Arc::clone(&supervisor),
                programs.etcd(),
            );
            sim.control_planes = options.control_planes;
            sim.workers = options.workers;
            sim.spare = options.real.is_none();
            sim.version = version;
            sim.timings = options.timings;
            if options.gitops != Manager::None {
                sim.named = vec![
                    NamedWorker::new(gitops::APPROVED, true),
                    NamedWorker::new(gitops::PENDING, false),
                ];
            }
            SimCluster::start(sim).await
        };
        let start_plane = async |storage| {
            let plane = ControlPlaneOptions {
                storage,
                node_monitor_grace: options.node_monitor_grace,
                egress: Some(egress.socket().to_owned()),
                users: options.users.clone(),
            };
            ControlPlane::start(&programs, &supervisor, &state, plane).await
        };
        say("starting the machines and the control plane");
        let (sim, plane) = match options.etcd {
            EtcdMode::Separate => tokio::try_join!(start_sim, start_plane(Storage::Own))?,
            EtcdMode::Shared => {
                let sim = start_sim.await?;
                let urls = sim.etcd_client_urls();
                (sim, start_plane(Storage::Shared(urls)).await?)
            }
        };
        if let Some(admin) = plane.users().iter().find(|user| user.name == "admin") {
            // As in many real clusters, pods cannot reach the endpoint that Talos names.
            let text = kubeconfig_with_token(
                "https://endpoint.invalid:6443",
                &plane.authority().pem(),
                &admin.token,
                "default",
            );
            for node in sim.nodes() {
                node.set_kubeconfig(&text);
            }
        }
        let proxy = ApiProxy::start(plane.url(), plane.authority()).await?;
        let kubeconfig = objects::write_kubeconfig(&state, &kubeconfig(&plane, &proxy)?)?;
        let client = plane.client("bed").await?;

        say("installing Ichor");
        objects::install(plane.kubectl(), &kubeconfig, options.install.as_deref()).await?;
        objects::scale(&client, names::AGENT_APP, options.agents).await?;
        // The CA publisher runs as a plain process. As a pod, it would interfere with tests.
        let publisher = objects::scale(&client, "ichor-webhook-ca", 0).await?;
        objects::bind_users(&client).await?;
        if options.agents == 0 {
            say("removing the webhook configuration, because no agent serves it");
            objects::remove_webhooks(&client).await?;
        }

        let kubelets =
            Arc::new(Kubelets::start(client.clone(), options.kubelet.clone(), is_agent).await?);
        let placed_aside = options.agent_placement == AgentPlacement::Aside;
        let scheduler = scheduler::start(
            client.clone(),
            kubelets.pods().clone(),
            kubelets.nodes().clone(),
            Box::new(move |pod| (placed_aside && is_agent(pod)).then(|| AGENT_NODE.to_owned())),
        );

        let (pods, nodes) = (kubelets.pods().clone(), kubelets.nodes().clone());
        let longhorn = workloads::release_instance_managers(client.clone(), pods, nodes);

        let spare_name = format!("cp-{}", options.control_planes + 1);
        let (aside, nodes): (Vec<_>, Vec<_>) = sim
            .nodes()
            .iter()
            .map(|node| nodes::info(node))
            .partition(|node| [spare_name.as_str(), gitops::PENDING].contains(&node.name.as_str()));
        let nodes = options
            .real
            .as_ref()
            .map_or(nodes, |(_, real)| real.clone());
        let (spare, pending): (Vec<_>, Vec<_>) =
            aside.into_iter().partition(|node| node.name == spare_name);
        let mut gitops = None;
        #[cfg(feature = "real")]
        let mut real_gitops = None;
        let manager = options.gitops;
        if manager != Manager::None {
            say("starting the Git host and creating the GitOps resources");
            let own = |node: &&NodeInfo| node.name == gitops::APPROVED;
            let tracked: Vec<_> = nodes.iter().filter(own).chain(&pending).cloned().collect();
            match options.gitops_parts {
                Parts::StandIn => {
                    gitops = Some(GitOps::start(manager, &plane, &client, &tracked).await?);
                }
                #[cfg(feature = "real")]
                Parts::Real => {
                    let real = RealGitOps::start(
                        manager,
                        &plane,
                        &client,
                        &supervisor,
                        &state,
                        &tracked,
                        |line| say(line),
                    );
                    real_gitops = Some(real.await?);
                }
            }
        }
        let factory = sim.registry().factory.serve().await;
        let factory = factory.map_err(|e| BedError::io("failed to start the Image Factory", e))?;
        let mut bed = Self {
            agents: None,
            publisher: None,
            #[cfg(feature = "real")]
            real_gitops,
            tasks: vec![scheduler, longhorn],
            kubelets,
            proxy,
            egress,
            plane,
            sim,
            factory,
            nodes,
            spare: spare.into_iter().next(),
            pending: pending.into_iter().next(),
            gitops,
            sockets,
            kubeconfig,
            state,
            options,
            supervisor,
        };
        if let Some(program) = &agent_program {
            bed.publisher = Some(bed.start_publisher(&client, program, publisher).await?);
        }
        bed.start_nodes().await?;
        if let Some(program) = agent_program {
            bed.start_agents(&client, program).await?;
        }
        if bed.options.declare {
            bed.declare(&client).await?;
            bed.wait_until_ready(&client).await?;
        }
        Ok(bed)
    }

    async fn start_nodes(&mut self) -> Result<()> {
        if self.options.agents > 0 && self.options.agent_placement == AgentPlacement::Aside {
            self.kubelets
                .run(NodeIdentity {
                    name: AGENT_NODE.to_owned(),
                    role: NodeRole::Bed,
                    address: std::net::Ipv4Addr::LOCALHOST.into(),
                    system_uuid: uuid(),
                    boot_id: uuid(),
                    kubelet_version: KUBERNETES.to_owned(),
                    machine: None,
                    os_image: "the test bed".to_owned(),
                })
                .await?;
        }
        (self.options.progress)("waiting for the Nodes to be Ready");
        for node in self.sim.nodes() {
            self.tasks.push(nodes::follow(
                Arc::clone(node),
                Arc::clone(&self.kubelets),
                self.options.workers == 0,
            ));
        }
        if let Some((real, _)) = &self.options.real {
            self.tasks
                .push(Arc::clone(real).follow(Arc::clone(&self.kubelets)));
        } else if self.options.agent_placement == AgentPlacement::Nodes {
            let (nodes, faults) = (self.sim.nodes().to_vec(), Arc::clone(self.proxy.faults()));
            self.tasks.push(api_service::follow(nodes, faults));
        }
        for node in &self.nodes {
            self.kubelets
                .wait_ready(&node.name, "True", Duration::from_secs(30))
                .await?;
        }
        Ok(())
    }

    /// Starts the CA publisher with the shipped Deployment's arguments and ServiceAccount.
    async fn start_publisher(
        &self,
        client: &Client,
        program: &Path,
        deployment: Deployment,
    ) -> Result<Process> {
        let pod = deployment.spec.and_then(|spec| spec.template.spec);
        let pod = pod.unwrap_or_default();
        let account = pod.service_account_name.unwrap_or_default();
        let token = service_account_token(client, names::AGENT_NAMESPACE, &account).await?;
        let text = kubeconfig_with_token(
            self.plane.url(),
            &self.plane.authority().pem(),
            &token,
            names::AGENT_NAMESPACE,
        );
        let kubeconfig = self.state.join("publisher.kubeconfig");
        write_private(&kubeconfig, &text)?;
        let mut command = std::process::Command::new(program);
        command
            .args(pod.containers.into_iter().filter_map(|c| c.args).flatten())
            .env("ICHOR_KUBECONFIG", kubeconfig);
        self.supervisor.spawn(&account, command)
    }

    async fn start_agents(&mut self, client: &Client, program: PathBuf) -> Result<()> {
        let dir = self.state.join("agents");
        fs::create_dir_all(&dir).map_err(|e| BedError::file(&dir, e))?;
        let copy = dir.join("ichor-agent");
        copy_program(&program, &copy)?;
        let agents = Agents::start(
            client.clone(),
            Arc::clone(&self.supervisor),
            Arc::clone(&self.kubelets),
            self.egress.endpoints(),
            AgentOptions {
                program: copy,
                args: self.options.agent_args.clone(),
                env: self.options.agent_env.clone(),
                log_reconciles: self.options.log_reconciles,
                api_server: self.proxy.url().to_owned(),
                authority: self.plane.authority().pem(),
                dir,
                webhook_service: objects::webhook_service(client).await?,
            },
        );
        (self.options.progress)("waiting for the agent to be ready");
        let ready = agents
            .wait_ready(self.options.agents, Duration::from_mins(1))
            .await;
        self.agents = Some(agents);
        ready
    }

    /// Creates the TalosCluster and its TalosMachines.
    async fn declare(&mut self, client: &Client) -> Result<()> {
        let (talosconfig, control_plane) = match &self.options.real {
            Some((real, _)) => (real.talosconfig()?, real.configuration()?),
            None => (
                self.sim.talosconfig()?,
                self.sim.configuration(Role::ControlPlane),
            ),
        };
        objects::create_talosconfig(client, &talosconfig).await?;
        objects::create_configurations(
            client,
            &control_plane,
            &self.sim.configuration(Role::Worker),
        )
        .await?;
        let machine = |node: &NodeInfo, approved| Machine {
            name: node.name.clone(),
            role: node.role,
            address: node.address.clone(),
            approved,
        };
        // The GitOps sync creates the machines that are in Git.
        let git_has = self.options.gitops != Manager::None;
        let own = |node: &&NodeInfo| !git_has || node.name != gitops::APPROVED;
        let approved = self
            .nodes
            .iter()
            .filter(own)
            .map(|node| machine(node, true));
        let pending = self.spare.iter().map(|node| machine(node, false));
        let machines: Vec<Machine> = approved.chain(pending).collect();
        (self.options.progress)("creating the TalosCluster and its TalosMachines");
        let count = self.options.declared_count();
        let spec = self.gitops.as_ref().map(GitOps::spec);
        #[cfg(feature = "real")]
        let spec = spec.or_else(|| self.real_gitops.as_ref().map(RealGitOps::spec));
        objects::create_cluster(client, count, spec, &machines).await?;
        if let Some(gitops) = &self.gitops {
            gitops.sync().await?;
        }
        #[cfg(feature = "real")]
        if let Some(real) = &mut self.real_gitops {
            (self.options.progress)(
                "starting the GitOps controller and waiting for its first sync",
            );
            let say = Arc::clone(&self.options.progress);
            real.deploy(client, &self.supervisor, |line| say(line))
                .await?;
        }
        Ok(())
    }

    async fn wait_until_ready(&self, client: &Client) -> Result<()> {
        if self.options.agents == 0 || !self.options.wait_for_adoption {
            return Ok(());
        }
        (self.options.progress)("waiting for the agent to adopt the machines");
        let api: Api<TalosMachine> = Api::namespaced(client.clone(), objects::NAMESPACE);
        until(
            Duration::from_mins(2),
            "the machines to be adopted",
            async || {
                let machines = api
                    .list(&ListParams::default())
                    .await
                    .map_err(|e| e.to_string())?;
                let mut missing = Vec::new();
                for machine in machines.iter().filter(|m| m.spec.approved) {
                    let conditions = machine.status.iter().flat_map(|s| &s.conditions);
                    let joined = conditions.clone().find(|c| c.type_ == JOINED);
                    match joined {
                        Some(c) if c.status == ConditionStatus::True => {}
                        Some(c) => missing.push(format!(
                            "{} ({}: {})",
                            machine.name_any(),
                            c.reason,
                            c.message
                        )),
                        None => missing.push(machine.name_any()),
                    }
                }
                if missing.is_empty() {
                    Ok(())
                } else {
                    Err(format!("not yet: {}", missing.join(", ")))
                }
            },
        )
        .await?;
        // The agent probes the cluster after its machines, so wait for that result too. A timeout
        // is not an error, because some test beds are deliberately unhealthy.
        let api: Api<TalosCluster> = Api::namespaced(client.clone(), objects::NAMESPACE);
        let healthy = until(
            Duration::from_secs(20),
            "the cluster to be healthy",
            async || {
                let clusters = api
                    .list(&ListParams::default())
                    .await
                    .map_err(|e| e.to_string())?;
                for cluster in &clusters {
                    let status = cluster.status.as_ref();
                    match status.and_then(|s| find_condition(&s.conditions, HEALTHY)) {
                        Some(c) if c.status == ConditionStatus::True => {}
                        Some(c) => return Err(c.message.clone()),
                        None => return Err("the agent has not reported a status yet".to_owned()),
                    }
                }
                Ok(())
            },
        );
        if let Err(error) = healthy.await {
            tracing::info!(%error, "the test cluster started, but its TalosCluster is not healthy");
        }
        Ok(())
    }

    /// The test bed's state directory.
    pub fn state(&self) -> &Path {
        &self.state
    }

    /// The kubeconfig with the contexts `admin`, `editor`, `viewer` and `proxied`.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The control plane.
    pub fn control_plane(&self) -> &ControlPlane {
        &self.plane
    }

    /// The proxy that the agent and the context `proxied` go through.
    pub fn proxy(&self) -> &ApiProxy {
        &self.proxy
    }

    /// The kubelets.
    pub fn kubelets(&self) -> &Kubelets {
        &self.kubelets
    }

    /// The agents. Fails if the test bed has none.
    pub fn agents(&self) -> Result<&Agents> {
        self.agents.as_ref().ok_or_else(|| {
            BedError::Refused(
                "no agent is running: the playground was started with --agents 0".to_owned(),
            )
        })
    }

    /// The initial nodes, excluding the spare control plane.
    pub fn nodes(&self) -> &[NodeInfo] {
        &self.nodes
    }

    /// The spare control plane, which starts in maintenance mode.
    pub fn spare(&self) -> Option<&NodeInfo> {
        self.spare.as_ref()
    }

    /// The worker that starts in maintenance mode, awaiting approval in Git. Requires GitOps.
    pub fn pending(&self) -> Option<&NodeInfo> {
        self.pending.as_ref()
    }

    /// The mock Git host and GitOps controller. Fails if the test bed has none.
    pub fn gitops(&self) -> Result<&GitOps> {
        self.gitops.as_ref().ok_or_else(|| {
            BedError::Refused(
                "no Git host is running: the playground was started with --gitops none".to_owned(),
            )
        })
    }

    /// The real Git host and GitOps controllers. Fails if the test bed has none.
    #[cfg(feature = "real")]
    pub fn real_gitops(&self) -> Result<&RealGitOps> {
        self.real_gitops.as_ref().ok_or_else(|| {
            BedError::Refused("neither Argo CD nor Flux itself runs in this bed".to_owned())
        })
    }

    /// A temporary directory with a short path, for Unix sockets.
    pub(crate) fn sockets(&self) -> &Path {
        &self.sockets
    }

    /// Creates a client for `user` (`admin`, `editor`, `viewer`, or one from the options), bound to
    /// the current runtime.
    pub async fn client(&self, user: &str) -> Result<Client> {
        self.plane.client(user).await
    }

    /// A new client of `admin` through the fault proxy.
    pub async fn proxied_client(&self) -> Result<Client> {
        crate::controlplane::client_of(
            self.proxy.url(),
            "admin",
            self.plane.users(),
            &self.plane.authority().pem(),
        )
        .await
    }

    /// The URL of the mock Image Factory, from whose schematics the simulated machines install.
    pub fn factory_url(&self) -> &str {
        &self.factory.url
    }

    /// A kubectl command with this test bed's kubeconfig, Git token and Image Factory, and no arguments yet.
    pub fn kubectl(&self) -> std::process::Command {
        let mut command = std::process::Command::new(self.plane.kubectl());
        command.env("KUBECONFIG", &self.kubeconfig);
        command.env("ICHOR_FACTORY", self.factory_url());
        let stand_in = self.gitops.as_ref();
        let git = stand_in.map(|git| (git.token(), git.host_url(), git.host().git_config()));
        #[cfg(feature = "real")]
        let git = git.or_else(|| {
            let git = self.real_gitops.as_ref()?.gitea();
            Some((git.token(), git.url().to_owned(), git.git_config()))
        });
        if let Some((token, host, config)) = git {
            command.env("GITEA_TOKEN", token).env("GITEA_HOST", host);
            // `GIT_SSL_CAINFO` would override the CA in the Git configuration.
            command
                .env("GIT_CONFIG_GLOBAL", config)
                .env_remove("GIT_SSL_CAINFO");
        }
        command
    }

    /// Kills all processes and removes the temporary directories.
    pub(crate) fn clean_up(&self) {
        self.supervisor.clean_up();
    }

    /// Stops all components in order and waits for them to exit.
    pub async fn stop(mut self) -> Result<()> {
        if let Some(agents) = self.agents.take()
            && let Err(error) = agents.kill(None).await
        {
            tracing::debug!(%error, "no agent to kill");
        }
        self.tasks.clear();
        self.plane.stop().await
    }
}

fn kubeconfig(plane: &ControlPlane, proxy: &ApiProxy) -> Result<String> {
    let direct = plane.url();
    plane.kubeconfig(&[
        Context::new("admin", "admin", direct),
        Context::new("editor", "editor", direct),
        Context::new("viewer", "viewer", direct),
        Context::new("proxied", "admin", proxy.url()),
    ])
}

/// Appends a line to the file `ICHOR_BED_STARTS`, with which `make test` limits the number of beds.
fn note_start() {
    if let Some(path) = std::env::var_os("ICHOR_BED_STARTS") {
        let test = format!("{}\n", std::thread::current().name().unwrap_or_default());
        let file = fs::File::options().create(true).append(true).open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(test.as_bytes())) {
            eprintln!("failed to record the start of a bed: {error}");
        }
    }
}

async fn agent_program(options: &BedOptions) -> Result<PathBuf> {
    if let Some(program) = &options.agent_program {
        return Ok(program.clone());
    }
    own_program("ichor-agent", "ICHOR_AGENT", |line| {
        (options.progress)(line);
    })
    .await
}

/// A random UUID, version 4.
fn uuid() -> String {
    let bits: u128 = rand::random();
    let bits = bits & !(0xf << 76) & !(0x3 << 62) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}

fn temporary(prefix: &str) -> Result<PathBuf> {
    tempfile::Builder::new()
        .prefix(prefix)
        .tempdir()
        .map(tempfile::TempDir::keep)
        .map_err(|e| BedError::io("failed to make a temporary folder", e))
}

/// Copies a binary, so that later builds do not affect the test bed.
pub(crate) fn copy_program(from: &Path, to: &Path) -> Result<()> {
    let _ = fs::remove_file(to);
    // Builds replace the file instead of writing to it, so a link is as good as a copy.
    fs::canonicalize(from)
        .and_then(|from| fs::hard_link(from, to))
        .or_else(|_| fs::copy(from, to).map(drop))
        .map_err(|e| BedError::file(from, e))
}

/// Writes a script.
pub(crate) fn write_program(path: &Path, text: &str) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::write(path, text).map_err(|e| BedError::file(path, e))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
        .map_err(|e| BedError::file(path, e))
}
