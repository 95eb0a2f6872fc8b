//! Checks a join configuration against one machine, and sets its host name and component images.
//!
//! The role, the Talos, Kubernetes and etcd CAs and the cluster ID must match, in v1alpha1 fields and in documents.
//! An unknown document for a CA, an identity or encryption must equal that of a machine of the same role. Disk
//! selectors and an installer without a version tag are not checked.

use std::collections::BTreeSet;

use ichor_api::MachineRole;
use ichor_machine_config::base::InstallDisk;
use ichor_machine_config::unknown::guards::protected_documents;
use ichor_talos::model::Disk;
use ichor_text::printable;
use ichor_upgrade::{Minor, Version};
use ichor_yaml_edit::File;
use serde_json::Value;

use super::versions::{installer, with_images};
use crate::probe::authority::{Authority, ETCD_CA};

const DISK_SELECTORS: [&str; 9] = [
    "busPath", "modalias", "model", "name", "serial", "size", "type", "uuid", "wwid",
];
const HOST_NAME: [&str; 3] = ["machine", "network", "hostname"];

/// The machine and cluster that a configuration must fit.
pub struct Fit<'a> {
    pub role: MachineRole,
    /// Replaces the configuration's host name.
    pub host_name: Option<&'a str>,
    /// The Node names of the cluster's other healthy machines.
    pub taken_names: BTreeSet<String>,
    /// Empty if the machine does not report its disks.
    pub disks: &'a [Disk],
    /// The versions that the cluster's healthy machines run.
    pub versions: BTreeSet<Minor>,
    /// The configuration of a running machine of the cluster.
    pub like: Option<&'a str>,
}

impl Fit<'_> {
    /// Talos ignores the install settings once it is installed, and a wipe keeps the installation.
    pub fn installs(&self) -> bool {
        !self.disks.iter().any(|disk| disk.system)
    }
}

/// Why a configuration does not fit. Never quotes a certificate, key or token.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misfit {
    #[error("the value is not a Talos machine configuration in YAML")]
    Unreadable,
    #[error("{0} cannot be edited, because it uses a YAML alias or has an unexpected type")]
    Uneditable(String),
    #[error("machine.type must be {}", .0.as_str())]
    Role(MachineRole),
    #[error(
        "{0} differs from the running machines, so the configuration is outdated or belongs to another cluster"
    )]
    Cluster(String),
    #[error(
        "a control plane needs the certificate and the key of etcd's CA (cluster.etcd.ca or EtcdCAConfig)"
    )]
    NoEtcdCa,
    #[error("the install disk is {wanted}, but the machine has only {found}")]
    Disk { wanted: String, found: String },
    #[error("neither the base configuration nor a patch names the install disk in {0}")]
    NoDisk(&'static str),
    #[error("the installer image is for Talos v{installer}, but the cluster runs v{running}")]
    Installer { installer: Minor, running: Minor },
    #[error("the machine is pinned to Talos {0}, which does not accept the configuration: {cause}", cause = printable(.1))]
    Pin(Version, String),
    #[error("the host name {0} belongs to another machine, and spec.nodeName does not replace it")]
    HostName(String),
    #[error("the static address {0} belongs to {1}")]
    Address(std::net::IpAddr, String),
    #[error("Talos rejects {} together with {}", .0.document.title(), .0.other.title())]
    Forms(Box<ichor_machine_config::forms::Conflict>),
}

/// Adapts the configuration `text` to one machine.
pub fn adapt(text: &str, fit: &Fit<'_>) -> Result<String, Misfit> {
    let file = File::read(text).ok_or(Misfit::Unreadable)?;
    let first = file.find(None).ok_or(Misfit::Unreadable)?;
    if file.text(first, &["machine", "type"]) != Some(fit.role.as_str()) {
        return Err(Misfit::Role(fit.role));
    }
    if fit.role == MachineRole::ControlPlane && !has_etcd_ca(&file) {
        return Err(Misfit::NoEtcdCa);
    }
    if let Some(like) = fit.like.and_then(File::read) {
        check_cluster(&file, &like)?;
    }
    let text = match fit.like {
        Some(peer) => with_images(text, peer, fit.role)?,
        None => text.to_owned(),
    };
    match fit.host_name {
        Some(name) => named(&text, name).ok_or_else(|| Misfit::Uneditable(HOST_NAME.join("."))),
        None => Ok(text),
    }
}

/// Checks the settings that patches can change.
pub fn check(text: &str, fit: &Fit<'_>) -> Result<(), Misfit> {
    let file = File::read(text).ok_or(Misfit::Unreadable)?;
    match InstallDisk::of(text) {
        InstallDisk::MissingInDocument => {
            return Err(Misfit::NoDisk(
                "provisioning.diskSelector of UnattendedInstallConfig",
            ));
        }
        InstallDisk::MissingInField if fit.installs() && !fit.disks.is_empty() => {
            return Err(Misfit::NoDisk("machine.install.disk"));
        }
        _ => {}
    }
    if fit.installs() {
        check_installation(&file, fit)?;
    }
    let name = field(&file, None, &HOST_NAME)
        .or_else(|| field(&file, Some("HostnameConfig"), &["hostname"]));
    // The kubelet registers either the whole name or its first label.
    let mut names = name
        .into_iter()
        .chain(name.and_then(|n| n.split('.').next()));
    match names.find(|name| fit.taken_names.contains(*name) && fit.host_name != Some(*name)) {
        Some(name) => Err(Misfit::HostName(printable(name).into_owned())),
        None => Ok(()),
    }
}

/// A non-empty scalar in the document of `kind`, or in the v1alpha1 document.
fn field<'f>(file: &'f File<'_>, kind: Option<&str>, path: &[&str]) -> Option<&'f str> {
    file.text(file.find(kind)?, path)
        .filter(|text| !text.is_empty())
}

fn has_etcd_ca(file: &File<'_>) -> bool {
    let is_set = |part| field(file, None, &["cluster", "etcd", "ca", part]).is_some();
    let is_in_document = |part| field(file, Some(ETCD_CA), &["issuingCA", part]).is_some();
    (is_set("crt") && is_set("key")) || (is_in_document("cert") && is_in_document("key"))
}

fn check_cluster(file: &File<'_>, running: &File<'_>) -> Result<(), Misfit> {
    let differs = |read: for<'f> fn(&'f File<'_>) -> Option<&'f str>| {
        read(file)
            .zip(read(running))
            .is_some_and(|(own, expected)| own != expected)
    };
    let (joining, member) = (file.values(), running.values());
    let is_different = |document: &&Value| {
        let mut theirs = protected_documents(&member);
        document["kind"] != ETCD_CA
            && theirs.any(|other| {
                (&other["kind"], &other["name"]) == (&document["kind"], &document["name"])
                    && other != *document
            })
    };
    let has_same_role = !differs(|file| field(file, None, &["machine", "type"]));
    let setting = if differs(|file| field(file, None, &["machine", "ca", "crt"])) {
        "the Talos CA (machine.ca)"
    } else if Authority::of(&joining).conflicts_with(&Authority::of(&member)) {
        "the Kubernetes CA (cluster.ca or KubeAPIServerCAConfig)"
    } else if Authority::of_etcd(&joining).conflicts_with(&Authority::of_etcd(&member)) {
        "etcd's CA (cluster.etcd.ca or EtcdCAConfig)"
    } else if differs(cluster_id) {
        "the cluster ID (cluster.id or DiscoveryIdentityConfig)"
    } else if has_same_role && let Some(document) = protected_documents(&joining).find(is_different)
    {
        document["kind"].as_str().unwrap_or_default()
    } else {
        return Ok(());
    };
    Err(Misfit::Cluster(printable(setting).into_owned()))
}

fn cluster_id<'f>(file: &'f File<'_>) -> Option<&'f str> {
    field(file, Some("DiscoveryIdentityConfig"), &["clusterID"])
        .or_else(|| field(file, None, &["cluster", "id"]))
}

fn check_installation(file: &File<'_>, fit: &Fit<'_>) -> Result<(), Misfit> {
    let found: Vec<_> = fit.disks.iter().map(|disk| disk.path.as_str()).collect();
    if let Some(disk) = install_disk(file)
        && !found.is_empty()
        && !found.contains(&disk)
    {
        return Err(Misfit::Disk {
            wanted: printable(disk).into_owned(),
            found: printable(&found.join(", ")).into_owned(),
        });
    }
    let version = installer(file).and_then(|image| image.version);
    match (version.map(|version| version.minor()), fit.versions.last()) {
        (Some(installer), Some(&running)) if !fit.versions.contains(&installer) => {
            Err(Misfit::Installer { installer, running })
        }
        _ => Ok(()),
    }
}

/// The install disk, if it is given as a plain device path.
fn install_disk<'f>(file: &'f File<'_>) -> Option<&'f str> {
    // Talos prefers a selector, and `talosctl gen config` leaves `disk` beside it.
    let is_set = |key| field(file, None, &["machine", "install", "diskSelector", key]).is_some();
    if DISK_SELECTORS.into_iter().any(is_set) {
        return None;
    }
    let selected = || {
        let document = file.find(Some("UnattendedInstallConfig"))?;
        let rule = file.text(document, &["provisioning", "diskSelector", "match"])?;
        rule.strip_prefix("disk.dev_path == \"")?.strip_suffix('"')
    };
    let disk = field(file, None, &["machine", "install", "disk"]);
    let disk = disk.or_else(selected)?;
    // Neither a link such as `/dev/disk/by-id/…` nor a longer expression can be checked.
    let device = disk.strip_prefix("/dev/")?;
    (!device.is_empty() && !device.contains(['/', '"'])).then_some(disk)
}

fn named(text: &str, name: &str) -> Option<String> {
    let file = File::read(text)?;
    let first = file.find(None)?;
    // Talos rejects a HostnameConfig beside either of these v1alpha1 fields.
    let legacy = [HOST_NAME, ["machine", "features", "stableHostname"]];
    if legacy.iter().any(|path| file.text(first, path).is_some()) {
        return file.set(first, &HOST_NAME, &Value::String(name.to_owned()));
    }
    if let Some(document) = file.find(Some("HostnameConfig")) {
        let text = file.set(document, &["hostname"], &Value::String(name.to_owned()))?;
        return match file.text(document, &["auto"]) {
            Some(_) => File::read(&text)?.unset(document, &["auto"]),
            None => Some(text),
        };
    }
    let end = if text.ends_with('\n') { "" } else { "\n" };
    Some(format!(
        "{text}{end}---\napiVersion: v1alpha1\nkind: HostnameConfig\nhostname: {name}\n"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of `talosctl gen config` 1.13 (`OLD`) and 1.14 (`NEW`).
    const OLD: &str = "version: v1alpha1\nmachine:\n    type: worker\n    kubelet:\n        image: kubelet:v1.35.0 # pinned\n    install:\n        disk: /dev/sda\ncluster:\n    proxy:\n        image: proxy:v1.35.0\n---\napiVersion: v1alpha1\nkind: HostnameConfig\nauto: stable\n";
    const NEW: &str = "version: v1alpha1\nmachine:\n    type: worker\n---\napiVersion: v1alpha1\nkind: HostnameConfig\nauto: stable\n---\napiVersion: v1alpha1\nkind: UnattendedInstallConfig\nprovisioning:\n    diskSelector:\n        match: disk.dev_path == \"/dev/sda\"\n---\napiVersion: v1alpha1\nkind: KubeletConfig\nimage: kubelet:v1.36.0\n";

    fn fit<'a>(disks: &'a [Disk], like: Option<&'a str>) -> Fit<'a> {
        Fit {
            role: MachineRole::Worker,
            taken_names: ["w-1".to_owned()].into(),
            versions: [Minor(1, 13), Minor(1, 14)].into(),
            host_name: Some("w-4"),
            disks,
            like,
        }
    }

    fn fitted(text: &str, fit: &Fit<'_>) -> Result<String, Misfit> {
        let text = adapt(text, fit)?;
        check(&text, fit).map(|()| text)
    }

    fn disk(path: &str) -> [Disk; 1] {
        [Disk {
            path: path.to_owned(),
            size: 1,
            model: String::new(),
            system: false,
        }]
    }

    #[test]
    fn fitting_changes_only_the_host_name_and_images() {
        let extended = NEW.replace("auto: stable", "futureKey: 1.10\nauto: stable");
        for (own, like, from, to) in [
            (OLD, NEW, "kubelet:v1.35.0", "kubelet:v1.36.0"),
            (NEW, OLD, "kubelet:v1.36.0", "kubelet:v1.35.0"),
            (NEW, NEW, "", ""),
            (&extended, NEW, "", ""),
        ] {
            let got = fitted(own, &fit(&disk("/dev/sda"), Some(like))).unwrap();
            let wanted = own
                .replacen("auto: stable", "hostname: w-4", 1)
                .replacen(from, to, 1);
            assert_eq!(got, wanted);
        }
        let set = OLD.replace("    type", "    network: {hostname: old}\n    type");
        let got = fitted(&set, &fit(&[], None)).unwrap();
        assert_eq!(got, set.replace("hostname: old", "hostname: w-4"));
    }

    #[test]
    fn wrong_disk_or_role_is_refused() {
        for text in [OLD, NEW] {
            let why = fitted(text, &fit(&disk("/dev/vda"), None)).unwrap_err();
            let (wanted, found) = ("/dev/sda".to_owned(), "/dev/vda".to_owned());
            assert_eq!(why, Misfit::Disk { wanted, found });
            let other = text.replace("type: worker", "type: controlplane");
            let why = fitted(&other, &fit(&[], None)).unwrap_err();
            assert_eq!(why, Misfit::Role(MachineRole::Worker));
            // A symbolic link cannot be checked.
            let link = text.replace("/dev/sda", "/dev/disk/by-id/x");
            fitted(&link, &fit(&disk("/dev/vda"), None)).unwrap();
        }
        assert!(fitted("a: {{ b }}", &fit(&[], None)).is_err());
    }

    #[test]
    fn a_configuration_with_stable_hostname_gets_no_hostname_document() {
        for network in [
            "",
            "    network: {}\n",
            "    network:\n        nameservers: [192.0.2.1]\n",
        ] {
            for stable in [true, false] {
                let text = format!(
                    "version: v1alpha1\nmachine:\n    type: worker\n{network}    features:\n        stableHostname: {stable}\n"
                );
                let result = fitted(&text, &fit(&[], None)).unwrap();
                let file = File::read(&result).unwrap();
                assert_eq!(field(&file, None, &HOST_NAME), Some("w-4"), "{result}");
                assert_eq!(file.find(Some("HostnameConfig")), None, "{result}");
            }
        }
    }

    #[test]
    fn an_installation_requires_a_disk_that_an_input_names() {
        let field = OLD.replace("disk: /dev/sda", "wipe: false");
        let document = NEW.replace(
            "diskSelector:\n        match: disk.dev_path == \"/dev/sda\"",
            "wipe: false",
        );
        // Talos rejects the document without a selector even if it installs nothing.
        for (text, is_installed, is_refused) in [
            (&field, false, true),
            (&field, true, false),
            (&document, false, true),
            (&document, true, true),
        ] {
            let mut disks = disk("/dev/sda");
            disks[0].system = is_installed;
            let refusal = fitted(text, &fit(&disks, None)).err();
            assert_eq!(
                refusal.map(|why| matches!(why, Misfit::NoDisk(_))),
                is_refused.then_some(true),
                "{text}"
            );
        }
    }

    #[test]
    fn a_disk_selector_replaces_the_disk_check() {
        for text in [
            OLD.replace("sda\n", "sda\n        diskSelector: {size: '>= 10GB'}\n"),
            NEW.replace("sda\"", "sda\" || disk.transport == \"virtio\""),
        ] {
            assert!(
                fitted(&text, &fit(&disk("/dev/vda"), None)).is_ok(),
                "{text}"
            );
        }
    }

    fn with_installer(image: &str) -> [String; 2] {
        [
            OLD.replace("sda\n", &format!("sda\n        image: {image}\n")),
            NEW.replace(
                "provisioning:",
                &format!("installer:\n    image: {image}\nprovisioning:"),
            ),
        ]
    }

    #[test]
    fn the_installer_must_have_a_minor_version_that_the_cluster_runs() {
        for (image, refused) in [
            ("installer:v1.11.0", Some(Minor(1, 11))),
            (
                "registry:5000/installer:v1.15.0-rc.1@sha256:ab",
                Some(Minor(1, 15)),
            ),
            ("installer:v1.13.2", None),
            ("installer:v1.14.9", None),
            ("registry:5000/installer@sha256:ab", None),
        ] {
            for text in with_installer(image) {
                let running = Minor(1, 14);
                assert_eq!(
                    fitted(&text, &fit(&[], None)).err(),
                    refused.map(|installer| Misfit::Installer { installer, running }),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn an_installed_machine_needs_neither_the_disk_nor_the_installer() {
        let mut disks = disk("/dev/vda");
        disks[0].system = true;
        for text in with_installer("installer:v1.11.0") {
            assert_eq!(fitted(&text, &fit(&disks, None)).err(), None);
        }
    }

    #[test]
    fn a_configuration_of_another_cluster_is_refused() {
        for (path, name) in [
            (&["machine", "ca", "crt"][..], "machine.ca"),
            (&["cluster", "ca", "crt"], "cluster.ca"),
            (&["cluster", "id"], "cluster.id"),
            (&["cluster", "etcd", "ca", "crt"], "cluster.etcd.ca"),
        ] {
            let with = |value: &str| {
                File::read(OLD)
                    .unwrap()
                    .set(0, path, &value.into())
                    .unwrap()
            };
            let running = with("ours");
            let fit = fit(&[], Some(&running));
            assert_eq!(fitted(&running, &fit).err(), None);
            let refused = fitted(&with("theirs"), &fit);
            assert!(matches!(refused, Err(Misfit::Cluster(setting)) if setting.contains(name)));
        }
    }

    #[test]
    fn a_control_plane_needs_the_ca_of_etcd() {
        let fit = Fit {
            role: MachineRole::ControlPlane,
            ..fit(&[], None)
        };
        for (rest, refusal) in [
            ("", Some(Misfit::NoEtcdCa)),
            ("cluster: {etcd: {ca: {crt: a}}}\n", Some(Misfit::NoEtcdCa)),
            ("---\nkind: EtcdMemberConfig\n", Some(Misfit::NoEtcdCa)),
            ("cluster: {etcd: {ca: {crt: a, key: b}}}\n", None),
            (
                "---\nkind: EtcdCAConfig\nissuingCA: {cert: a}\n",
                Some(Misfit::NoEtcdCa),
            ),
            (
                "---\nkind: EtcdCAConfig\nissuingCA: {cert: a, key: b}\n",
                None,
            ),
        ] {
            let text = format!("machine: {{type: controlplane}}\n{rest}");
            assert_eq!(adapt(&text, &fit).err(), refusal, "{text}");
        }
    }

    #[test]
    fn the_documents_of_a_newer_talos_must_match_those_of_a_member() {
        let text = |rest: &str| format!("machine: {{type: worker}}\n{rest}\n");
        // The value is "-- a --" in base64.
        let member = text(
            "cluster: {etcd: {ca: {crt: LS0gYSAtLQ==}}}\n---\nkind: FutureIdentityConfig\nid: a",
        );
        for (rest, refused) in [
            ("---\nkind: EtcdCAConfig\nissuingCA: {cert: -- a --}", None),
            (
                "---\nkind: EtcdCAConfig\nissuingCA: {cert: -- b --}",
                Some("etcd's CA"),
            ),
            ("---\nkind: FutureIdentityConfig\nid: a", None),
            (
                "---\nkind: FutureIdentityConfig\nid: b",
                Some("FutureIdentityConfig"),
            ),
        ] {
            let error = adapt(&text(rest), &fit(&[], Some(&member))).err();
            let error = error.map(|error| error.to_string());
            assert_eq!(error.is_some(), refused.is_some(), "{rest}: {error:?}");
            assert!(
                error
                    .unwrap_or_default()
                    .starts_with(refused.unwrap_or_default())
            );
        }
    }

    #[test]
    fn the_host_name_of_another_machine_is_refused_unless_it_is_replaced() {
        let unnamed = Fit {
            host_name: None,
            ..fit(&[], None)
        };
        for text in [
            NEW.replace("auto: stable", "hostname: w-1"),
            OLD.replace("    type", "    network: {hostname: w-1.example}\n    type"),
        ] {
            assert_eq!(
                fitted(&text, &unnamed),
                Err(Misfit::HostName("w-1".to_owned()))
            );
            assert_eq!(fitted(&text, &fit(&[], None)).err(), None);
            assert_eq!(fitted(&text.replace("w-1", "w-2"), &unnamed).err(), None);
        }
    }
}
