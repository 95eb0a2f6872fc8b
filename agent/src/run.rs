//! The command line and the life cycle of the agent process: servers, leader election and shutdown.

pub(crate) mod leading;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use ichor_lock::BootClock;
use ichor_webhook::tls::Lifetimes;
use ichor_webhook::tls::publish::Publisher;
use ichor_webhook::{TlsSource, Users, Webhook, WebhookConfig};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::run::leading::lead;
use crate::runtime::http::{self, Health};
use crate::runtime::instance::Instance;
use crate::runtime::metrics::Metrics;
use crate::runtime::replica::Replica;
use crate::runtime::settings::Settings;

/// How long shutdown waits for the audit records of the last admitted writes.
const RECORDS_WAIT: Duration = Duration::from_secs(3);

/// Ichor's agent.
#[derive(Debug, Parser)]
#[command(
    name = "ichor-agent",
    version,
    about = "Joins, configures, reboots and removes Talos Linux machines from inside Kubernetes"
)]
pub struct Args {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What the program can do.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run the controllers and the admission webhook.
    Run(Box<RunArgs>),
    /// Create and renew the webhook's CA, and publish it in the webhook configuration.
    PublishCa(PublishCaArgs),
    /// Restore etcd after a loss of quorum. Run this on a workstation, not in the cluster.
    Restore(Box<crate::restore::RestoreArgs>),
    /// Shrink etcd's databases, and end a NOSPACE alarm. Run this on a workstation.
    Defrag(Box<crate::defrag::DefragArgs>),
    /// Replace the Talos CA. Run this on a workstation.
    RotateCa(Box<crate::rotate_ca::RotateCaArgs>),
}

/// How the authority is kept.
#[derive(Debug, clap::Args)]
pub struct PublishCaArgs {
    /// Namespace of the webhook's Service and Secret.
    #[arg(long, env = "POD_NAMESPACE", default_value = ichor_api::names::AGENT_NAMESPACE)]
    pub pod_namespace: String,
    /// Path to a kubeconfig file. By default, the pod's service account is used.
    #[arg(long, env = "ICHOR_KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// Address of the readiness endpoint. By default, none is served.
    #[arg(long, env = "ICHOR_READINESS_BIND")]
    pub readiness_bind: Option<SocketAddr>,
}

/// How the agent runs.
#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// Which agent this is.
    #[command(flatten)]
    pub instance: Instance,
    /// How long it waits for what.
    #[command(flatten)]
    pub settings: Settings,
    /// Path to a kubeconfig file. By default, the pod's service account is used.
    #[arg(long, env = "ICHOR_KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// Address of the webhook. `[::]` accepts IPv4 and IPv6, or only IPv4 on a host without IPv6.
    #[arg(long, default_value = "[::]:9443")]
    pub webhook_bind: SocketAddr,
    /// Address of the health and metrics endpoints.
    #[arg(long, default_value = "[::]:8080")]
    pub http_bind: SocketAddr,
    /// Directory with the webhook's tls.crt and tls.key, such as a mounted cert-manager Secret.
    /// By default, the agent issues a certificate from the CA that `publish-ca` maintains.
    #[arg(long)]
    pub tls_dir: Option<PathBuf>,
    /// Comma-separated user names of GitOps service accounts. They add to the default accounts,
    /// unless the list in the ValidatingWebhookConfiguration was changed too.
    #[arg(long, env = "ICHOR_OVERRIDE_EXEMPT_USERS", default_value = ichor_webhook::users::GITOPS)]
    pub override_exempt_users: String,
    /// Leads without an election; for tests of two agents that both believe they lead.
    #[arg(long, hide = true)]
    pub no_election: bool,
    /// How long admission waits for the details of an override warning; for tests on busy hosts.
    #[arg(long, env = "ICHOR_WARNING_TIMEOUT", value_parser = crate::runtime::settings::duration, hide = true)]
    pub warning_timeout: Option<std::time::Duration>,
}

/// Why the agent exited.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The connection to the API server cannot be set up.
    #[error("failed to set up the connection to the API server: {0}")]
    Connect(String),
    /// The durations would make the lock unsafe.
    #[error("invalid combination of duration flags: {0}")]
    Durations(#[from] ichor_lock::DurationsError),
    /// The webhook cannot be served.
    #[error("failed to serve the webhook: {0}")]
    Webhook(#[from] ichor_webhook::WebhookError),
    /// A port cannot be bound.
    #[error("failed to listen on {0}: {1}")]
    Listen(SocketAddr, std::io::Error),
    /// Signal handlers cannot be installed.
    #[error("failed to install signal handlers: {0}")]
    Signals(std::io::Error),
    /// Work from a leadership term did not finish.
    #[error("{0}; exiting so that Kubernetes restarts the agent")]
    Stuck(String),
    /// A server task panicked.
    #[error("a server task stopped unexpectedly: {0}")]
    Task(#[from] tokio::task::JoinError),
}

async fn client(kubeconfig: Option<&PathBuf>) -> Result<(Client, Config), RunError> {
    let connect = |why: String| RunError::Connect(why);
    let config = match kubeconfig {
        Some(path) => {
            let read = Kubeconfig::read_from(path)
                .map_err(|e| connect(format!("{}: {e}", path.display())))?;
            Config::from_custom_kubeconfig(read, &KubeConfigOptions::default())
                .await
                .map_err(|e| connect(e.to_string()))?
        }
        None => Config::incluster().map_err(|e| connect(e.to_string()))?,
    };
    let client = ichor_k8s::connect::client(config.clone());
    Ok((client.map_err(|e| connect(e.to_string()))?, config))
}

/// Maintains the webhook's certificate authority until a termination signal arrives.
pub async fn publish_ca(args: PublishCaArgs) -> Result<(), RunError> {
    let (client, _) = client(args.kubeconfig.as_ref()).await?;
    let stop = CancellationToken::new();
    let signals = stop_on_signals(stop.clone())?;
    let published = publish(client, &args, stop).await;
    signals.abort();
    published
}

async fn publish(
    client: Client,
    args: &PublishCaArgs,
    stop: CancellationToken,
) -> Result<(), RunError> {
    let (report, failure) = tokio::sync::watch::channel(Some("starting".to_owned()));
    let publisher = Publisher::new(client, &args.pod_namespace, Lifetimes::default());
    let publishing = publisher.run(stop.clone(), |passed| {
        report.send_replace(passed.as_ref().err().map(ToString::to_string));
    });
    let serving = async {
        let Some(address) = args.readiness_bind else {
            return Ok(());
        };
        let served = http::serve_readiness(address, failure, stop.clone()).await;
        stop.cancel();
        served.map_err(|error| RunError::Listen(address, error))
    };
    tokio::join!(publishing, serving).1
}

/// Runs the agent until a termination signal arrives. Admission, the health endpoints and leader
/// election stay on the caller's runtime, where work on `controllers` cannot delay them.
pub async fn run(args: RunArgs, controllers: Handle) -> Result<(), RunError> {
    let settings = args.settings.clone().divided();
    settings.lock().validate()?;
    let (client, api) = client(args.kubeconfig.as_ref()).await?;
    let controllers_client = {
        let _entered = controllers.enter();
        ichor_k8s::connect::client(api.clone()).map_err(|e| RunError::Connect(e.to_string()))?
    };
    let metrics = Arc::new(Metrics::default());
    let stop = CancellationToken::new();
    let serving = CancellationToken::new();

    let users = Users::new(
        &args.instance.pod_namespace,
        &args.instance.pod_service_account,
        &args.instance.argocd_namespace,
        &args.override_exempt_users,
    );
    let mut config =
        WebhookConfig::new(&args.instance.pod_namespace, &args.instance.pod_name, users);
    config.listen = args.webhook_bind;
    if let Some(timeout) = args.warning_timeout {
        config.limits.told_within = timeout;
    }
    if let Some(folder) = &args.tls_dir {
        config.tls = TlsSource::Folder(folder.clone());
    }
    let webhook = Webhook::bind(&config, client.clone())?;
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    webhook.register(&mut registry);
    let health = Health {
        registry,
        webhook: webhook.readiness(),
    };
    let http = tokio::spawn(http::serve(args.http_bind, health, serving.clone()));
    let judge = webhook.judge();
    let webhook = tokio::spawn(webhook.serve(serving.clone()));

    let signals = stop_on_signals(stop.clone())?;
    tracing::info!(
        pod = args.instance.pod_name,
        uid = args.instance.pod_uid,
        "agent started"
    );

    let replica = Replica {
        instance: args.instance.clone(),
        settings,
        client: controllers_client,
        election_client: client,
        controllers,
        api: Arc::new(api),
        connect: Arc::new(ichor_k8s::connect::client),
        network: ichor_talos::Network::default(),
        open_tcp: crate::runtime::replica::open_tcp(),
        ask_udp: crate::runtime::replica::ask_udp(),
        open_bucket: Arc::new(ichor_backup::store::Store::new),
        clock: Arc::new(BootClock),
        metrics,
        started_at: crate::runtime::time::now(),
    };
    let lead = lead(&replica, !args.no_election, &stop);
    tokio::pin!(lead);
    // Exit if a server stops unexpectedly, or this replica would reject every write.
    let served = async {
        tokio::select! {
            ended = webhook => ended?.map_err(RunError::from),
            ended = http => ended?.map_err(|e| RunError::Listen(args.http_bind, e)),
        }
    };
    let result = tokio::select! {
        ended = &mut lead => ended,
        ended = served => {
            stop.cancel();
            ended.and(lead.await)
        }
    };
    // Stop serving last, and let admission reviews in progress finish.
    serving.cancel();
    tokio::time::sleep(Duration::from_millis(200)).await;
    if tokio::time::timeout(RECORDS_WAIT, judge.settled())
        .await
        .is_err()
    {
        tracing::warn!(
            "exiting before all overrides were recorded; they remain in the API server's audit log"
        );
    }
    signals.abort();
    tracing::info!("agent stopped");
    result
}

/// The first SIGTERM or SIGINT starts a graceful shutdown. The second exits immediately.
fn stop_on_signals(stop: CancellationToken) -> Result<JoinHandle<()>, RunError> {
    let mut term = signal(SignalKind::terminate()).map_err(RunError::Signals)?;
    let mut int = signal(SignalKind::interrupt()).map_err(RunError::Signals)?;
    Ok(tokio::spawn(async move {
        tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
        tracing::info!(
            "received a termination signal; waiting for calls in progress before shutting down"
        );
        stop.cancel();
        tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
        tracing::warn!("received a second termination signal; exiting immediately");
        std::process::exit(1);
    }))
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use clap::CommandFactory as _;
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_commands_in_the_guide_parse() {
        let lines = include_str!("../../docs/disaster-recovery.md").lines();
        let commands = lines.filter(|line| line.trim().starts_with("kubectl ichor restore"));
        let parsed: Result<Vec<_>, _> = commands
            .map(|line| Args::try_parse_from(line.split_whitespace().skip(1)))
            .collect();
        assert!(!parsed.unwrap().is_empty());
    }

    #[test]
    fn the_flag_reference_is_current() {
        let mut page = String::from(
            "# Agent flags\n\n\
             <!-- Generated from the agent's help. To update: UPDATE=1 cargo test -p ichor-agent flag_reference -->\n\n\
             Pass flags with the [chart value](helm-values.md) `extraArgs`, or patch the Deployment `ichor-agent`.\n\
             A flag takes precedence over its environment variable. Write durations as `250ms`, `300s` or `1h30m`.\n\
             The variable `ICHOR_LOG` sets the log level: `error`, `warn`, `info` (the default), `debug` or `trace`.\n\n\
             `kubectl ichor restore`, `defrag` and `rotate-ca` start the commands with those names, and pass on all later arguments.\n\
             Before `defrag` or `rotate-ca`, the plugin accepts `--kubeconfig` and `--context`. It refuses all other connection flags.\n",
        );
        let code = |text: Option<&std::ffi::OsStr>| match text.and_then(std::ffi::OsStr::to_str) {
            None | Some("") => String::new(),
            Some(text) => format!("`{}`", text.replace(',', "`, `")),
        };
        for command in Args::command().get_subcommands() {
            let (name, about) = (command.get_name(), command.get_about().unwrap());
            writeln!(page, "\n## ichor-agent {name}\n\n{about}.\n").unwrap();
            page.push_str("| Flag | Variable | Default | Description |\n|---|---|---|---|\n");
            let mut flags: Vec<_> = command
                .get_arguments()
                .filter(|f| !f.is_hide_set())
                .collect();
            flags.sort_by_key(|flag| flag.get_long());
            for flag in flags {
                let default = code(flag.get_default_values().first().map(|value| &**value));
                let help = flag.get_long_help().or(flag.get_help()).unwrap();
                let help = help
                    .to_string()
                    .replace(".\n\n", ". ")
                    .replace("\n\n", ". ");
                let (long, help) = (flag.get_long().unwrap(), help.trim_end_matches('.'));
                let variable = code(flag.get_env());
                writeln!(page, "| `--{long}` | {variable} | {default} | {help}. |").unwrap();
            }
        }
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/reference/agent-flags.md"
        );
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert_eq!(
            std::fs::read_to_string(path).unwrap(),
            page,
            "run with UPDATE=1"
        );
    }

    #[test]
    fn deployment_arguments_are_accepted_by_the_parser() {
        let manifest = include_str!("../../deploy/base/deployment.yaml");
        let deployment = manifest.split("\n---").next().unwrap();
        let deployment: Value = serde_saphyr::from_str(deployment).unwrap();
        let container = &deployment["spec"]["template"]["spec"]["containers"][0];
        let texts = |list: &Value, field: &str| -> Vec<String> {
            let text = |item: &Value| {
                item.pointer(field)
                    .and_then(Value::as_str)
                    .map(str::to_owned)
            };
            list.as_array()
                .unwrap()
                .iter()
                .map(|item| text(item).unwrap())
                .collect()
        };

        let mut line = vec!["ichor-agent".to_owned()];
        line.extend(texts(&container["args"], ""));
        // A test cannot set environment variables, so pass the equivalent flags.
        let command = Args::command();
        let run = command.find_subcommand("run").unwrap();
        let mut variables = texts(&container["env"], "/name");
        // This variable is for the allocator.
        variables.retain(|name| name != "MALLOC_ARENA_MAX");
        for variable in variables {
            let flag = run
                .get_arguments()
                .find(|a| a.get_env().is_some_and(|name| *name == *variable))
                .unwrap_or_else(|| panic!("the program does not read {variable}"));
            line.push(format!("--{}=value", flag.get_long().unwrap()));
        }
        let Command::Run(args) = Args::try_parse_from(line).unwrap().command else {
            panic!("the Deployment does not run the agent");
        };
        let listens = [args.http_bind, args.webhook_bind].map(|address| address.to_string());
        assert_eq!(listens, ["[::]:8080", "[::]:9443"]);
    }

    #[tokio::test]
    async fn a_publisher_that_cannot_reach_the_api_server_is_unready_and_reports_the_cause() {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let connect = |address: SocketAddr| {
            let config = Config::new(format!("http://{address}").parse().unwrap());
            ichor_k8s::connect::client(config).unwrap()
        };
        // A socket that is bound but does not listen reserves its port and refuses connections.
        let [api, readiness] = [(); 2].map(|()| {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket
        });
        let address = readiness.local_addr().unwrap();
        let (client, kubelet) = (connect(api.local_addr().unwrap()), connect(address));
        let args = PublishCaArgs {
            pod_namespace: "ichor-system".to_owned(),
            kubeconfig: None,
            readiness_bind: Some(address),
        };
        drop(readiness);
        let stop = CancellationToken::new();
        let probe = async {
            let _stop = stop.clone().drop_guard();
            loop {
                let request = ::http::Request::get("/readyz").body(Vec::new()).unwrap();
                let failure = kubelet.request_text(request).await.unwrap_err().to_string();
                if failure.contains("ValidatingWebhookConfiguration") {
                    return failure;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let probe = tokio::time::timeout(Duration::from_mins(1), probe);
        let (published, failure) = tokio::join!(publish(client, &args, stop.clone()), probe);
        published.unwrap();
        let failure = failure.unwrap();
        assert!(failure.contains("Connection refused"), "{failure}");
    }
}
