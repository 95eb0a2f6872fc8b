//! Collects the versions, installers and machines that the input describes.
//!
//! An installer comes from the complete configuration, or else from a patch, or else from the tool's fields. Omni's
//! images, the tools' default installers, and a custom image with a digest or a suffix in its tag get no entry. A
//! schematic with `meta` or overlay options requires `--against`. An address or installer that uses a secret is left
//! out. If the input lists no control plane, the count is 1.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ichor_api::MachineRole;
use ichor_text::abridged;
use ichor_upgrade::kubernetes::image_version;
use ichor_upgrade::{EMPTY_SCHEMATIC, GENERIC, Installer, Version};
use itertools::Itertools as _;
use serde_json::{Value, json};

use crate::manifests::{MACHINE_SET, all_machines};
use crate::project::{ADDRESS, IMAGE, Project, ROLES, Scope, VERSIONS};
use crate::tree::{Node, identity};

/// The kind of a document, and the path of an image in it.
pub const INSTALLERS: [(&str, &str); 2] = [
    ("", "machine.install.image"),
    ("UnattendedInstallConfig", "installer.image"),
];
const KUBELETS: [(&str, &str); 2] = [("", "machine.kubelet.image"), ("KubeletConfig", "image")];

/// What a tool's main file says. Patches and complete configurations take precedence.
#[derive(Default)]
pub struct Listed {
    pub talos: Option<Version>,
    pub kubernetes: Option<Version>,
    pub hosts: Vec<Host>,
}

pub struct Host {
    pub id: String,
    pub role: MachineRole,
    pub address: Option<String>,
    /// Whether `id` is not the machine's host name.
    pub has_other_name: bool,
    pub image: Image,
    /// The number of machines that share this entry.
    pub count: usize,
}

impl Host {
    pub fn new(id: &str, role: MachineRole, image: Image) -> Self {
        Self {
            id: id.to_owned(),
            role,
            address: None,
            has_other_name: false,
            count: 1,
            image,
        }
    }
}

#[derive(Clone, Default)]
pub struct Image {
    repository: Option<String>,
    version: Option<Version>,
    extensions: Vec<String>,
    overlay: Option<String>,
}

impl Image {
    pub fn new(repository: Option<String>, version: &str, schematic: &Node) -> Self {
        let extensions = schematic.at("customization.systemExtensions.officialExtensions");
        Self {
            repository,
            version: version.parse().ok(),
            extensions: extensions
                .scalars()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            overlay: schematic.at("overlay.name").text().map(str::to_owned),
        }
    }

    /// The entry for `spec.upgrades.installers`, without its target. The tools' default installers
    /// get none, because they stay in the files of a machine that was installed from another image.
    fn entry(&self) -> Option<Value> {
        let repository = self.repository.as_ref()?;
        let mut entry = json!({"repository": repository});
        if !self.extensions.is_empty() {
            entry["extensions"] = json!(self.extensions);
        }
        if let Some(overlay) = &self.overlay {
            entry["overlay"] = json!(overlay);
        }
        let is_default = [GENERIC, EMPTY_SCHEMATIC]
            .iter()
            .any(|end| repository.ends_with(end));
        (!is_default).then_some(entry)
    }
}

/// The facts for the TalosCluster and the TalosMachines.
#[derive(Default)]
pub struct Inventory {
    /// The Talos version, if all machines have the same one or a pin.
    pub talos: Option<Version>,
    /// The entries of `spec.talos.pins`.
    pub pins: Vec<Value>,
    /// The Kubernetes version, if all machines have the same one.
    pub kubernetes: Option<Version>,
    /// The number of control planes in the input.
    pub control_planes: usize,
    /// The entries of `spec.upgrades.installers`.
    pub installers: Vec<Value>,
    /// The machines with a known name, role and address.
    pub machines: Vec<Machine>,
    /// What the input does not say.
    pub gaps: Vec<Gap>,
}

/// A TalosMachine.
pub struct Machine {
    /// The name of its Node.
    pub name: String,
    /// Its role.
    pub role: MachineRole,
    /// The address of its Talos API.
    pub address: String,
    /// The labels that patches select.
    pub labels: BTreeMap<&'static str, String>,
}

/// A fact that the input lacks, or has only in an encrypted file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    /// The input has no single version of a component.
    #[error("one {0} version for all machines. Set {1} to the version that they run")]
    Version(&'static str, &'static str),
    /// The input does not name each control plane.
    #[error("the number of control planes. Check spec.controlPlane.count")]
    Count,
    /// The input lists no machine.
    #[error("the machines. init adds them")]
    NoMachines,
    /// These hosts get no TalosMachine.
    #[error("the name or address of {}. init adds these machines", abridged(.0, 8))]
    Machines(Vec<String>),
    /// These hosts or roles get no installer entry.
    #[error("the installer of {}. An upgrade keeps the extensions that a machine runs", abridged(.0, 8))]
    Installers(Vec<String>),
}

/// One machine of the input, or all machines of a role that lists none.
struct Member<'p> {
    host: Option<&'p Host>,
    role: MachineRole,
    name: Option<&'p String>,
    /// Its complete configuration if the input has one, and otherwise its patches in order.
    documents: Vec<&'p Node>,
    is_complete: bool,
}

impl Member<'_> {
    fn last(&self, fields: [(&str, &str); 2]) -> Option<&str> {
        self.documents.iter().rev().find_map(|document| {
            let field = fields
                .iter()
                .find(|(kind, _)| *kind == identity(document).0)?;
            document.at(field.1).text().filter(|text| !text.is_empty())
        })
    }

    fn image(&self) -> Image {
        let listed = self.host.map(|host| host.image.clone()).unwrap_or_default();
        let Some(configured) = self.last(INSTALLERS).map(Installer::parse) else {
            return listed;
        };
        // The generated configuration has the ID of a schematic that is too complex to compute.
        let is_same = listed
            .repository
            .as_ref()
            .map_or(self.is_complete, |repository| {
                *repository == configured.repository
            });
        // An entry has no place for the digest or the tag's suffix of a custom image.
        let has_suffix = !configured.variant().is_empty();
        let is_exact =
            configured.schematic.is_some() || !(has_suffix || configured.image.contains('@'));
        Image {
            repository: Some(configured.repository).filter(|_| is_exact),
            version: configured
                .version
                .filter(|_| !has_suffix)
                .or(listed.version.clone()),
            ..if is_same { listed } else { Image::default() }
        }
    }

    /// The listed address, or else the only static one on a link with a default route.
    fn address(&self) -> Option<String> {
        let host = self.host?;
        let links = self.documents.iter().flat_map(|document| {
            let interfaces = document.at("machine.network.interfaces").elements();
            let vlans = interfaces
                .iter()
                .flat_map(|link| link.at("vlans").elements());
            interfaces.iter().chain(vlans).chain([*document])
        });
        let is_default = |route: &Node| {
            let mut targets = ["network", "destination"]
                .map(|key| route.at(key).string())
                .into_iter();
            targets.all(|target| target.is_empty() || target.ends_with("/0"))
        };
        let only = links
            .filter(|link| link.at("routes").elements().iter().any(is_default))
            .flat_map(|link| link.at("addresses").scalars())
            .filter_map(|text| text.split('/').next()?.parse::<IpAddr>().ok())
            .all_equal_value();
        host.address.clone().or(only.ok().map(|ip| ip.to_string()))
    }
}

fn members<'p>(
    project: &'p Project,
    names: &'p BTreeMap<String, String>,
    renamed: &[(String, String)],
) -> Vec<Member<'p>> {
    let hosts = &project.listed.hosts;
    let roles = ROLES.into_iter().filter(|_| hosts.is_empty());
    let all = hosts.iter().map(|host| (Some(host), host.role));
    all.chain(roles.map(|role| (None, role)))
        .map(|(host, role)| {
            let id = host.map_or("", |host| host.id.as_str());
            let mut configurations = project.configurations.iter();
            let complete = configurations.find(|other| other.host(&project.hosts) == Some(id));
            let sources = project.sources.iter();
            let patches = sources
                .filter(|source| source.scope.includes(role, id))
                .flat_map(|source| &source.content.documents);
            let is_named = host.is_some_and(|host| !host.has_other_name)
                || renamed.iter().any(|(host, _)| host == id);
            Member {
                host,
                role,
                name: names.get(id).filter(|_| is_named),
                documents: complete.map_or_else(
                    || patches.collect(),
                    |configuration| configuration.documents.iter().collect(),
                ),
                is_complete: complete.is_some(),
            }
        })
        .collect()
}

/// `names` maps hosts to TalosMachines. The fields that the result covers are no longer left out.
pub fn collect(
    project: &mut Project,
    names: &BTreeMap<String, String>,
    renamed: &[(String, String)],
) -> Inventory {
    let members = members(project, names, renamed);
    let is_public = |text: &str| !project.variables.is_secret(text);
    let images: Vec<_> = members.iter().map(Member::image).collect();
    let (listed, mut gaps) = (&project.listed, Vec::new());
    let kubelets = members
        .iter()
        .map(|member| image_version(member.last(KUBELETS)?));
    let (talos, pins) = talos_versions(&members, &images, listed.talos.as_ref());
    let kubernetes = agreed(kubelets, listed.kubernetes.as_ref());
    if talos.is_none() {
        gaps.push(Gap::Version("Talos", "spec.talos.version"));
    }
    if kubernetes.is_none() {
        gaps.push(Gap::Version("Kubernetes", "spec.kubernetes.version"));
    }
    let entries = images.iter().map(|image| {
        image
            .entry()
            .filter(|_| image.repository.as_deref().is_some_and(is_public))
    });
    let (installers, unknown) = installers(&members.iter().zip(entries).collect::<Vec<_>>());
    let (mut machines, mut unplaced) = (Vec::new(), Vec::new());
    for member in &members {
        let Some(host) = member.host else { continue };
        let address = member
            .address()
            .filter(|text| !text.is_empty() && is_public(text));
        let Some((name, address)) = member.name.cloned().zip(address) else {
            unplaced.push(host.id.clone());
            continue;
        };
        let sets = project
            .sources
            .iter()
            .filter_map(|source| match &source.scope {
                Scope::MachineSet(set, all) if all.contains(&host.id) => {
                    Some((MACHINE_SET, set.clone()))
                }
                _ => None,
            });
        machines.push(Machine {
            name,
            role: host.role,
            address,
            labels: sets.collect(),
        });
    }
    let hosts = members
        .iter()
        .filter(|member| member.role == MachineRole::ControlPlane);
    let control_planes = hosts
        .clone()
        .filter_map(|member| member.host)
        .map(|host| host.count)
        .sum();
    // An entry or a file without a host name can stand for several machines.
    let is_vague = |host: &Host| host.has_other_name || project.file_hosts.contains(&host.id);
    let is_counted = control_planes > 0
        && hosts
            .clone()
            .all(|member| member.name.is_some() || !member.host.is_some_and(is_vague));
    gaps.extend((!is_counted).then_some(Gap::Count));
    gaps.extend(listed.hosts.is_empty().then_some(Gap::NoMachines));
    gaps.extend((!unplaced.is_empty()).then_some(Gap::Machines(unplaced)));
    warn_of_shared_host_names(project);
    project.unmanaged.retain(|advice, _| match *advice {
        VERSIONS | ADDRESS => false,
        IMAGE => !unknown.is_empty(),
        _ => true,
    });
    gaps.extend((!unknown.is_empty()).then_some(Gap::Installers(unknown)));
    Inventory {
        talos,
        pins,
        kubernetes,
        control_planes,
        installers,
        machines,
        gaps,
    }
}

fn warn_of_shared_host_names(project: &mut Project) {
    let names_host = |document: &Node| {
        let paths = ["machine.network.hostname", "hostname"];
        paths.iter().any(|path| !document.at(path).is_blank())
    };
    for source in &project.sources {
        if !matches!(source.scope, Scope::Hosts(..))
            && source.content.documents.iter().any(names_host)
        {
            project.warnings.insert(format!(
                "{} sets a host name, but targets several machines. Import it separately with --machine MACHINE.",
                source.origin
            ));
        }
    }
}

/// The version of every machine that has one. A higher one would start an upgrade.
fn agreed(
    versions: impl Iterator<Item = Option<Version>>,
    default: Option<&Version>,
) -> Option<Version> {
    let mut known = versions.filter_map(|version| version.or(default.cloned()));
    known.all_equal_value().ok()
}

/// The cluster's Talos version, and a pin for each other version that named workers have.
fn talos_versions(
    members: &[Member<'_>],
    images: &[Image],
    default: Option<&Version>,
) -> (Option<Version>, Vec<Value>) {
    let all = members.iter().zip(images);
    let may_differ =
        |member: &Member<'_>| member.role == MachineRole::Worker && member.name.is_some();
    let (workers, others): (Vec<_>, Vec<_>) =
        all.clone().partition(|(member, _)| may_differ(member));
    let versions = |some: &[(&Member<'_>, &Image)]| {
        agreed(some.iter().map(|(_, image)| image.version.clone()), default)
    };
    let Some(shared) = versions(&all.collect::<Vec<_>>()).or(versions(&others)) else {
        return (None, Vec::new());
    };
    let mut pinned = BTreeMap::<_, Vec<_>>::new();
    for (member, image) in workers {
        if let Some(version) = image.version.as_ref().or(default).filter(|v| **v != shared) {
            pinned.entry(version).or_default().extend(member.name);
        }
    }
    let pins = pinned.into_iter();
    let pins =
        pins.map(|(version, names)| json!({"target": {"machines": names}, "version": version}));
    let pins = pins.collect();
    (Some(shared), pins)
}

/// One entry for each image, with the widest target that is exact. Also returns who has no entry.
fn installers(all: &[(&Member<'_>, Option<Value>)]) -> (Vec<Value>, Vec<String>) {
    let (mut entries, mut seen, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
    for (member, entry) in all {
        let (sharing, others): (Vec<_>, Vec<_>) = all.iter().partition(|(_, other)| other == entry);
        let is_of_role = sharing.iter().all(|(other, _)| other.role == member.role)
            && others.iter().all(|(other, _)| other.role != member.role);
        let names: Vec<_> = sharing.iter().filter_map(|(other, _)| other.name).collect();
        let target = if others.is_empty() {
            Some(all_machines())
        } else if is_of_role {
            Some(json!({"role": member.role}))
        } else {
            member.name.map(|_| json!({"machines": names}))
        };
        match entry.clone().zip(target) {
            Some((entry, _)) if seen.contains(&entry) => {}
            Some((mut entry, target)) => {
                seen.push(entry.clone());
                entry["target"] = target;
                entries.push(entry);
            }
            None => unknown.push(member.host.map_or_else(
                || format!("the role {}", member.role.as_str()),
                |host| host.id.clone(),
            )),
        }
    }
    (entries, unknown)
}
