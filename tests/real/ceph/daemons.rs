//! Runs Ceph's own programs on loopback, with their data in a temporary directory.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use ichor_bed::assets::workspace_root;
use ichor_bed::net::free_port;
use tempfile::TempDir;
use tokio::process::{Child, Command};

pub const MONITORS: [&str; 3] = ["a", "b", "c"];
const FSID: &str = "11111111-2222-3333-4444-555555555555";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Daemon {
    /// `mon` or `osd`.
    pub kind: &'static str,
    pub id: &'static str,
    pub host: &'static str,
}

pub struct Ceph {
    root: String,
    libraries: String,
    folder: TempDir,
}

impl Ceph {
    /// Writes the configuration. No daemon runs yet.
    pub async fn prepare() -> Self {
        let fetched = Command::new(workspace_root().join("tests/support/go/fetch-ceph.sh"))
            .output()
            .await
            .unwrap();
        assert!(fetched.status.success(), "{fetched:?}");
        let root = String::from_utf8(fetched.stdout).unwrap().trim().to_owned();
        let libraries = format!("{root}/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let addresses = MONITORS.map(|_| format!("v2:127.0.0.1:{}", free_port().unwrap()));
        let folder = tempfile::tempdir().unwrap();
        let (hosts, dir) = (addresses.join(","), folder.path().display());
        let config = format!(
            "[global]
fsid = {FSID}
mon host = {hosts}
auth cluster required = none
auth service required = none
auth client required = none
auth allow insecure global id reclaim = false
run dir = {dir}
crash dir = {dir}
log to file = false
mon cluster log file = {dir}/cluster.log
mon data = {dir}/$name
osd data = {dir}/$name
mgr data = {dir}/$name
mon data avail warn = 1
mon data avail crit = 0
plugin dir = {libraries}/ceph
erasure code dir = {libraries}/ceph/erasure-code
osd class dir = {libraries}/rados-classes
mgr module path = {root}/usr/share/ceph/mgr
mgr initial modules = iostat
bluestore block size = 1073741824
osd pool default pg autoscale mode = off
mon allow pool size one = true
mon warn on pool no redundancy = false
"
        );
        std::fs::write(folder.path().join("ceph.conf"), config).unwrap();
        let ceph = Self {
            root,
            libraries,
            folder,
        };
        let members: Vec<_> = MONITORS
            .iter()
            .zip(addresses)
            .map(|(id, address)| format!("--addv {id} [{address}]"))
            .collect();
        ceph.must(&format!(
            "monmaptool --create --fsid {FSID} {} map",
            members.join(" ")
        ))
        .await;
        ceph
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let (
            Self {
                root, libraries, ..
            },
            mut words,
        ) = (self, line.split(' '));
        let mut command = Command::new(format!("{root}/usr/bin/{}", words.next().unwrap()));
        command
            .args(words)
            .env("PATH", "/usr/bin")
            .env(
                "LD_LIBRARY_PATH",
                format!(
                    "{libraries}:{libraries}/ceph:{root}/usr/lib:{}",
                    libraries.replace("/usr/lib/", "/lib/")
                ),
            )
            .env(
                "PYTHONPATH",
                format!("{root}/usr/lib/python3/dist-packages"),
            )
            .env("CEPH_CONF", self.path("ceph.conf"))
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Returns the output of a command, or why it has failed. Without a quorum, a command hangs.
    pub async fn run(&self, line: &str) -> Result<String, String> {
        let output =
            tokio::time::timeout(Duration::from_mins(1), self.command(line).output()).await;
        let output = output.map_err(|_| "timed out")?.unwrap();
        let [out, error] = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() {
            Ok(out)
        } else {
            Err(error)
        }
    }

    pub async fn must(&self, line: &str) -> String {
        self.run(line).await.expect(line)
    }

    pub fn spawn(&self, line: &str) -> Child {
        self.command(line)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    }

    /// Starts a daemon. Like Rook's init containers, it first creates a store that is missing.
    pub async fn start(&self, Daemon { kind, id, host }: &Daemon) -> Child {
        let is_new = std::fs::create_dir(self.path(&format!("{kind}.{id}"))).is_ok();
        if *kind == "mon" {
            if is_new && !MONITORS.contains(id) {
                self.must("ceph mon getmap -o current").await;
                self.must(&format!("ceph-mon --mkfs -i {id} --monmap current"))
                    .await;
                let address = format!("v2:127.0.0.1:{}", free_port().unwrap());
                return self.spawn(&format!("ceph-mon -f -i {id} --public-addrv [{address}]"));
            }
            if is_new {
                self.must(&format!("ceph-mon --mkfs -i {id} --monmap map"))
                    .await;
            }
            return self.spawn(&format!("ceph-mon -f -i {id}"));
        }
        if is_new {
            let uuid = format!("00000000-0000-0000-0001-{id:0>12}");
            self.must(&format!("ceph osd new {uuid} {id}")).await;
            self.must(&format!("ceph-osd -i {id} --mkfs --osd-uuid {uuid}"))
                .await;
        }
        self.spawn(&format!("ceph-osd -f -i {id} --public-addr 127.0.0.1 --cluster-addr 127.0.0.1 --crush-location root=default,host={host}"))
    }
}
