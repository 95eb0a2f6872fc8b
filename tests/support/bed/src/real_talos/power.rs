//! The power supply and the boot loader of the nodes in containers.
//!
//! A node that runs Kubernetes has a proxy in front of its Talos API. The proxy writes `Reboot` or
//! `Shutdown` to the file `button` in the node's directory, and the next Talos version to `installed`.
//! A directory there with the name of a Talos version holds more files for the root of that version.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;

use super::{Kubernetes, MOST, REGISTRY, RealTalos, address, lock, name, run, shell, uuid};
use crate::assets::workspace_root;
use crate::error::{BedError, Result};
use crate::process::Process;

/// How long a rebooting node has no power.
const FIRMWARE: Duration = Duration::from_secs(10);
/// How long Talos' shutdown sequence may take.
const SHUTDOWN: Duration = Duration::from_mins(5);
/// Below the ephemeral range.
const PROXY_PORT: u16 = 20002;

/// What a node has done since the lab started.
#[derive(Default)]
pub(super) struct Supply {
    /// The Talos version of each boot.
    boots: Vec<String>,
    /// A reboot or shutdown.
    cycle: Option<AbortOnDropHandle<()>>,
    proxy: Option<Process>,
    /// A Talos version, and a script to run in the node's network namespace when it boots that version.
    defect: Option<(String, String)>,
}

impl RealTalos {
    /// Starts a node with the disk that it had. A node without a configuration waits for one.
    pub async fn power_on(&self, node: usize) -> Result<()> {
        let (name, ip) = (name(node), address(node));
        let dir = self.dir.join(&name);
        fs::create_dir_all(&dir).map_err(|e| BedError::file(&dir, e))?;
        let (release, version) = self.installed(node)?;
        let mut trees = vec![release.join("root")];
        shell(&format!(
            "set -e; ip netns add {name}; ip -n {name} link set lo up
            ip link add v{node} type veth peer name eth0 address 02:00:00:77:00:0{node} netns {name}
            ip -n {name} addr add {ip}/24 dev eth0; ip -n {name} link set eth0 up; ip -n {name} route add default via 10.77.0.1"
        ))
        .await?;
        if let Some(kubernetes) = &self.kubernetes {
            trees.extend(self.equip(node, kubernetes).await?);
        }
        trees.extend(Some(dir.join(&version)).filter(|files| files.exists()));
        let defect = self.supply(node, |supply| supply.defect.clone());
        if let Some((_, script)) = defect.filter(|(broken, _)| *broken == version) {
            shell(&format!("ip netns exec {name} {script}")).await?;
        }
        // Only now, or a client could reach Talos without the proxy and find no hardware UUID.
        shell(&format!("ip link set v{node} master br0 up")).await?;

        // The clock and the kernel modules are the host's.
        let mut command = Command::new("setpriv");
        command.args(["--bounding-set", "-sys_time,-sys_module"]);
        command.arg(self.programs.join("node")).arg(&name).arg(&dir);
        command.arg(format!("{}-{name}", self.cgroup)).args(trees);
        let process = self.supervisor.spawn(&name, command)?;
        lock(&self.running).insert(node, process);
        self.supply(node, |supply| supply.boots.push(version));
        Ok(())
    }

    /// Cuts a node's power, also during a reboot. It stays off until [`Self::power_on`].
    pub async fn power_off(&self, node: usize) -> Result<()> {
        if let Some(cycle) = self.supply(node, |supply| supply.cycle.take()) {
            cycle.abort();
            let _ = cycle.await;
        }
        self.cut_power(node).await
    }

    /// The Talos version of each of a node's boots, including the first.
    pub fn boots(&self, node: usize) -> Vec<String> {
        self.supply(node, |supply| supply.boots.clone())
    }

    /// Whether a node has accepted a reboot or shutdown, and has not finished it.
    pub fn is_going_down(&self, node: usize) -> bool {
        self.supply(node, |supply| {
            supply.cycle.as_ref().is_some_and(|c| !c.is_finished())
        })
    }

    /// Runs `command` in a node's network namespace whenever the node boots Talos `version`.
    pub fn add_defect(&self, node: usize, version: &str, command: &str) {
        self.supply(node, |supply| {
            supply.defect = Some((version.to_owned(), command.to_owned()));
        });
    }

    fn supply<T>(&self, node: usize, access: impl FnOnce(&mut Supply) -> T) -> T {
        access(lock(&self.supplies).entry(node).or_default())
    }

    /// The directory and the version of the release that a node boots next.
    fn installed(&self, node: usize) -> Result<(&PathBuf, String)> {
        let wanted = fs::read_to_string(self.dir.join(name(node)).join("installed")).ok();
        for release in self.releases() {
            let file = release.join("version");
            let version = fs::read_to_string(&file).map_err(|e| BedError::file(file, e))?;
            if wanted.as_ref().is_none_or(|w| w == version.trim()) {
                return Ok((release, version.trim().to_owned()));
            }
        }
        Err(BedError::Refused(format!(
            "the lab has no Talos {wanted:?}"
        )))
    }

    /// Prepares a node for Kubernetes and starts its proxy. Returns more files for its root.
    async fn equip(&self, node: usize, kubernetes: &Kubernetes) -> Result<[PathBuf; 3]> {
        let (name, ip, dir) = (name(node), address(node), self.dir.join(name(node)));
        let (tools, programs) = (&kubernetes.versions[0], &self.programs);
        shell(&format!(
            "set -e; cd '{dir}'; mkdir -p opt/cni/bin lab/usr/bin
            cp -f '{tools}'/cni/* opt/cni/bin; cp -f '{programs}/node' opt/cni/bin/flannel; cp -f '{programs}/node' lab/usr/bin/runc
            ip netns exec {name} '{tools}/bin/nft' 'add table ip lab
                add chain ip lab proxy {{ type nat hook prerouting priority -101; }}
                add rule ip lab proxy iifname != lo ip daddr {ip} tcp dport 50000 dnat to {ip}:{PROXY_PORT}'",
            dir = dir.display(),
            tools = tools.display(),
            programs = programs.display(),
        ))
        .await?;
        self.restart_proxy(node).await?;
        let factory = workspace_root().join("tests/support/go/talos/factory");
        Ok([tools.join("root"), dir.join("lab"), factory])
    }

    /// Starts a node's proxy with the Talos CA that the lab's `controlplane.yaml` has now.
    pub async fn restart_proxy(&self, node: usize) -> Result<()> {
        if let Some(running) = self.supply(node, |supply| supply.proxy.take()) {
            running.kill().await?;
        }
        let (name, ip, dir) = (name(node), address(node), self.dir.join(name(node)));
        let mut proxy = Command::new("ip");
        proxy
            .args(["netns", "exec", &name])
            .arg(self.programs.join("lab"));
        proxy.arg("proxy").arg(&self.dir).arg("-machine").arg(&dir);
        proxy.args(["-registry", REGISTRY]);
        proxy.args([
            format!("{ip}:{PROXY_PORT}"),
            format!("{ip}:50000"),
            uuid(node),
        ]);
        let proxy = self.supervisor.spawn(&format!("proxy-{name}"), proxy)?;
        self.supply(node, |supply| supply.proxy = Some(proxy));
        Ok(())
    }

    async fn cut_power(&self, node: usize) -> Result<()> {
        // Disconnect first, or the kernel would close the node's connections cleanly.
        shell(&format!("! ip link show v{node} || ip link del v{node}")).await?;
        let proxy = self.supply(node, |supply| supply.proxy.take());
        let talos = lock(&self.running).remove(&node);
        for process in talos.into_iter().chain(proxy) {
            process.kill().await?;
        }
        let name = name(node);
        shell(&format!(
            "[ ! -e /run/netns/{name} ] || ip netns del {name}"
        ))
        .await
    }

    pub(super) async fn watch_buttons(nodes: Weak<Self>) {
        while let Some(nodes) = nodes.upgrade() {
            for node in 1..=MOST {
                let button = nodes.dir.join(name(node)).join("button");
                let Ok(pressed) = fs::read_to_string(&button) else {
                    continue;
                };
                let _ = fs::remove_file(button);
                if !nodes.is_going_down(node) {
                    let cycle = Arc::clone(&nodes).cycle(node, pressed.trim() == "Reboot");
                    let cycle = AbortOnDropHandle::new(tokio::spawn(cycle));
                    nodes.supply(node, |supply| supply.cycle = Some(cycle));
                }
            }
            drop(nodes);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn cycle(self: Arc<Self>, node: usize, restarts: bool) {
        let steps = async {
            let talos = lock(&self.running).get(&node).map(|p| (p.id(), p.exit()));
            if let Some((pid, exit)) = talos {
                // machined responds with its shutdown sequence, which has the phases of a reboot.
                let mut signal = Command::new("pkill");
                signal.args(["-TERM", "-P", &pid.to_string()]);
                run(signal).await?;
                let _ = tokio::time::timeout(SHUTDOWN, exit).await;
            }
            self.cut_power(node).await?;
            if restarts {
                tokio::time::sleep(FIRMWARE).await;
                self.power_on(node).await?;
            }
            Ok::<(), BedError>(())
        };
        if let Err(error) = steps.await {
            eprintln!("error: failed to power-cycle {}: {error}", name(node));
        }
    }
}
