//! Judges the files on EPHEMERAL that no PersistentVolume has to reveal, such as those of `hostPath`
//! volumes. A scan of the machine finds the files. Pods only explain them, so a drain changes no answer
//! from "Lost" to "Safe".
//!
//! No consent is needed for `machine.files`, the mounts of extension services, a Longhorn disk or Rook's
//! `dataDirHostPath`. A directory that only a DaemonSet mounts for writing is reported as not checked.

use std::collections::BTreeMap;

use itertools::Itertools as _;

use crate::uses::{PathUse, User};
use crate::{Answer, Kept, Seen};

/// The directories that are searched, and the entries in them that Talos and Kubernetes recreate.
pub const SEARCHED: [(&str, &[&str]); 4] = [
    (
        "/var",
        &["lib", "lock", "log", "mnt", "run", "system", "tmp"],
    ),
    (
        "/var/lib",
        &["cni", "containerd", "etcd", "etcd.snapshot", "kubelet"],
    ),
    ("/var/mnt", &[]),
    // An overlay on EPHEMERAL, and the default location of local-path-provisioner.
    ("/opt", &["cni", "containerd"]),
];

/// The entry of a searched directory that contains `path`, unless Talos or Kubernetes recreates that entry.
pub fn top_directory(path: &str) -> Option<&str> {
    SEARCHED.into_iter().find_map(|(parent, recreated)| {
        let below = path.strip_prefix(parent)?.strip_prefix('/')?;
        let name = below.split('/').next().filter(|name| !name.is_empty())?;
        let top = path.strip_suffix(&below[name.len()..])?;
        (!recreated.contains(&name)).then_some(top)
    })
}

impl Seen {
    /// Adds the directories with files, which a scan of `machine` has `found`. Call this last, because
    /// a directory that holds only listed volumes needs no further consent.
    pub fn add_directories(&mut self, machine: &str, found: &[String], uses: &[PathUse]) {
        let mut open = BTreeMap::<_, Vec<_>>::new();
        for path in found {
            let Some(top) = top_directory(path) else {
                continue;
            };
            let user_volume = top.strip_prefix("/var/mnt/");
            let is_listed = user_volume.is_some_and(|name| self.has(&format!("{machine}:{name}")));
            let mut holders = uses.iter().filter(|u| u.is_within(top) && u.contains(path));
            match holders.find(|used| matches!(used.user, User::Claim | User::Store)) {
                Some(used) if used.user == User::Claim => self.add_claim(used),
                None if !is_listed => open.entry(top).or_default().push(path.as_str()),
                _ => {}
            }
        }
        for (top, paths) in open {
            self.add_directory(machine, top, &paths, uses);
        }
    }

    /// Notes that the wipe erases the files of a claim, whose volume need not name any Node.
    fn add_claim(&mut self, claim: &PathUse) {
        self.emptied
            .extend(claim.is_active.then(|| claim.name.clone()));
        if !self.has(&claim.name) {
            self.others.retain(|other| other.name != claim.name);
            let what = format!("hostPath volume with files in {}", claim.path);
            self.note(&claim.name, Answer::Lost, what);
        }
    }

    /// `paths` are the unexplained parts of the directory `top`.
    fn add_directory(&mut self, machine: &str, top: &str, paths: &[&str], uses: &[PathUse]) {
        let writers = |user, path: &str| -> Vec<_> {
            let all = uses.iter().filter(|u| u.user == user && u.is_within(top));
            let overlapping = all.filter(|used| used.contains(path) || used.is_within(path));
            overlapping.map(|used| used.name.clone()).collect()
        };
        let pods = paths.iter().flat_map(|p| writers(User::Pod, p));
        let pods: Vec<_> = pods.sorted().dedup().collect();
        let daemons: Option<Vec<_>> = (paths.iter())
            .map(|path| writers(User::DaemonSet, path).pop())
            .collect();
        // The annotation `accept-data-loss` separates names with commas.
        let name = format!("{machine}:{}", top.trim_end().replace(',', "_"));
        match daemons.as_deref() {
            Some([daemon, ..]) if pods.is_empty() => {
                let message = format!("a directory that only the Node's daemon {daemon} mounts");
                self.note(&name, Answer::NotChecked, message);
            }
            _ => self.kept.push(Kept {
                claim: name,
                what: "files on EPHEMERAL".to_owned(),
                pods,
                copying: false,
            }),
        }
    }

    /// Notes that the directories of `machine` are unknown, because of `cause`.
    pub fn add_unscanned(&mut self, machine: &str, cause: &str) {
        self.note(&format!("{machine}:/var"), Answer::NotChecked, cause);
    }

    fn has(&self, name: &str) -> bool {
        self.kept.iter().any(|kept| kept.claim == name)
    }
}
