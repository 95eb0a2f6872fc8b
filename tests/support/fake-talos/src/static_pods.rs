//! A control plane's static pods: they restart when their arguments change, and crash with invalid ones.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::Backend;
use super::config::find;
use super::lock;
use super::node::Node;
use crate::documents;
use tokio::time::Instant;

const API_SERVER: &str = "kube-apiserver";

/// Each program, with the location of its arguments before Talos 1.14 and its document since.
const COMPONENTS: [(&str, &str, &str); 2] = [
    (API_SERVER, "/cluster/apiServer", "KubeAPIServerConfig"),
    (
        "kube-controller-manager",
        "/cluster/controllerManager",
        "KubeControllerManagerConfig",
    ),
];

/// The state of the static pods, in the order of [`COMPONENTS`].
#[derive(Debug, Default)]
pub(super) struct StaticPods {
    pods: [StaticPod; 2],
    api_server_held: bool,
    /// How long after a boot Talos still reports the controller manager as not ready.
    status_lag: Duration,
    /// The boot in which the pods last started, while the kubelet is kept from starting them again.
    last_started_in: Option<String>,
    /// The paths that `machine.files` has created since EPHEMERAL was last wiped.
    pub(super) files: Vec<PathBuf>,
    /// Whether Talos has written the files during this boot.
    pub(super) has_written_files: bool,
}

#[derive(Debug, Default)]
struct StaticPod {
    arguments: Vec<(String, String)>,
    lacks_file: bool,
    crashes: bool,
    /// When the pod stops, and when it is ready again.
    restart: Option<(Instant, Instant)>,
}

impl StaticPod {
    fn is_ready(&self, now: Instant) -> bool {
        self.restart
            .is_none_or(|(stops, ready)| now < stops || (now >= ready && !self.crashes))
    }
}

impl Node {
    /// Restarts the pods whose arguments differ from the active configuration.
    pub(super) fn sync_static_pods(&self) {
        let Some(cluster) = self.cluster() else {
            return;
        };
        let (config, is_configured) = (self.active_config(), self.is_configured());
        let mut state = lock(&self.static_pods);
        if is_configured && !std::mem::replace(&mut state.has_written_files, true) {
            let files = items(&config, "/machine/files");
            state
                .files
                .extend(files.iter().map(|file| path_in(file, "path")));
        }
        let files = state.files.clone();
        for (pod, (program, path, kind)) in state.pods.iter_mut().zip(COMPONENTS) {
            let arguments = extra_args(&config, path, kind);
            let volumes = items(&config, &format!("{path}/extraVolumes"));
            let has = |kind: &str| {
                documents(&config)
                    .iter()
                    .any(|document| document["kind"] == kind)
            };
            // Talos renders the API server's files only from these documents.
            let lacks_documents = program == API_SERVER
                && has(kind)
                && !(has("KubeAuthenticationConfig") && has("KubeAuthorizerConfig"));
            let lacks_file = lacks_documents
                || arguments.iter().any(|(name, value)| {
                    name == "authentication-config" && !is_mounted(value, &volumes, &files)
                });
            if arguments == pod.arguments && lacks_file == pod.lacks_file {
                continue;
            }
            let crashes = lacks_file || !accepts(&cluster.options.backend, program, &arguments);
            let (now, takes) = (Instant::now(), self.timings().static_pod_restart);
            // The old pod keeps running until the kubelet notices the change.
            let stops = if pod.is_ready(now) {
                now + takes / 8
            } else {
                now
            };
            *pod = StaticPod {
                arguments,
                lacks_file,
                crashes,
                restart: Some((stops, now + takes)),
            };
        }
    }

    pub(super) fn stop_replaced_pods(&self) {
        for pod in &mut lock(&self.static_pods).pods {
            if let Some((stops, _)) = &mut pod.restart {
                *stops = Instant::now();
            }
        }
    }

    /// The programs whose pods are not ready.
    pub(super) fn unready_pods(&self) -> Vec<&'static str> {
        let (state, now) = (lock(&self.static_pods), Instant::now());
        let all = state.pods.iter().zip(COMPONENTS);
        all.filter_map(|(pod, (program, ..))| {
            let is_held = program == API_SERVER && state.api_server_held;
            (is_held || !pod.is_ready(now) || self.awaits_image(program)).then_some(program)
        })
        .collect()
    }

    /// The programs that Talos reports as not ready, from its periodic copy of the kubelet's status.
    pub(super) fn reported_unready_pods(&self) -> Vec<&'static str> {
        let (mut programs, lagging) = (self.unready_pods(), COMPONENTS[1].0);
        let uptime = lock(&self.inner).booted.elapsed();
        if uptime < lock(&self.static_pods).status_lag && !programs.contains(&lagging) {
            programs.push(lagging);
        }
        programs
    }

    /// Makes Talos report the controller manager as not ready for `lag` after each boot.
    pub fn delay_pod_status(&self, lag: Duration) {
        lock(&self.static_pods).status_lag = lag;
    }

    /// Whether the machine's API server accepts requests.
    pub fn serves_api(&self) -> bool {
        self.is_control_plane()
            && self.now().in_cluster
            && self.has_static_pods()
            && !self.unready_pods().contains(&API_SERVER)
    }

    /// Keeps the kubelet of the next boot from starting the static pods while `hold` is set. Talos
    /// then has no status for them, and reports nothing as unmet.
    pub fn hold_static_pods(&self, hold: bool) {
        let boot_id = hold.then(|| self.now().boot_id);
        lock(&self.static_pods).last_started_in = boot_id;
    }

    pub(super) fn has_static_pods(&self) -> bool {
        let last = lock(&self.static_pods).last_started_in.clone();
        last.is_none_or(|boot_id| boot_id == self.now().boot_id)
    }

    /// Keeps the machine's API server from becoming ready while `hold` is set.
    pub fn hold_api_server(&self, hold: bool) {
        lock(&self.static_pods).api_server_held = hold;
    }
}

/// The items of the list at the JSON pointer `path`.
fn items(config: &str, path: &str) -> Vec<Value> {
    let list = find(config, [path]).and_then(|list| list.as_array().cloned());
    list.unwrap_or_default()
}

fn path_in(item: &Value, field: &str) -> PathBuf {
    item[field].as_str().unwrap_or_default().into()
}

/// Whether one of `volumes` shows one of the host's `files` at `path`.
fn is_mounted(path: &str, volumes: &[Value], files: &[PathBuf]) -> bool {
    volumes.iter().any(|volume| {
        let rest = Path::new(path).strip_prefix(path_in(volume, "mountPath"));
        rest.is_ok_and(|rest| files.contains(&path_in(volume, "hostPath").join(rest)))
    })
}

/// The `extraArgs` at the JSON pointer `path`, or in the document of `kind`.
pub(super) fn extra_args(config: &str, path: &str, kind: &str) -> Vec<(String, String)> {
    let documents = documents(config);
    let maps = documents.iter().filter_map(|document| {
        let path = if document["kind"] == kind { "" } else { path };
        document.pointer(path)?["extraArgs"].as_object()
    });
    maps.flatten()
        .flat_map(|(name, value)| {
            let values = value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice);
            values.iter().map(|value| {
                (
                    name.clone(),
                    value
                        .as_str()
                        .map_or_else(|| value.to_string(), str::to_owned),
                )
            })
        })
        .collect()
}

/// Asks the real program whether it can parse `arguments`.
/// In memory, only flags that start with `no-such-` are invalid.
fn accepts(backend: &Backend, program: &str, arguments: &[(String, String)]) -> bool {
    let Backend::Processes { etcd, .. } = backend else {
        return arguments
            .iter()
            .all(|(name, _)| !name.starts_with("no-such-"));
    };
    let mut command = Command::new(etcd.with_file_name(program));
    command.args(
        arguments
            .iter()
            .map(|(name, value)| format!("--{name}={value}")),
    );
    command
        .arg("--help")
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    arguments.is_empty() || command.status().is_ok_and(|status| status.success())
}
