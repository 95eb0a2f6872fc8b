//! Implements `--rendered`: divides complete machine configurations into shared, role and host patches.
//!
//! A document or list goes into a shared patch only if it is equal as a whole. All `LinkAliasConfig` documents count as
//! one, and so do all `KubeAuthorizerConfig` documents, because their order matters. To keep that order, a patch may
//! delete a generated authorizer and add it again. A configuration that has `cluster.ca` beside `KubeNetworkConfig` or
//! `KubeAPIServerConfig` is compared with the defaults of both Talos 1.13 and 1.14, so its patches are longer.
//!
//! Generated values are left out even if the user set them explicitly. The import fails if the patches would change
//! one of the configurations.

mod base;
mod load;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::path::Path;

use ichor_api::MachineRole;
use ichor_api::config_patch::PATCH_LIMIT;
use ichor_machine_config::patch_text::{PatchError, limits::Limit};
use ichor_machine_config::{Class, Entry, ORDERED_KINDS, Sensitivity, patch, risk, yaml};
use itertools::Itertools as _;

pub use self::load::is_resource;
use crate::credentials::looks_random;
use crate::defaults::Defaults;
use crate::inventory::{Host, INSTALLERS, Image};
use crate::manifests::KUBERNETES_IMAGES;
use crate::problem::Problem;
use crate::project::{IMAGE, Project, ROLES, Scope};
use crate::tree::{Node, find, identity, is_header, map, take};
use crate::verify::Configuration;
use crate::{Stdin, identity as keys};

/// Leaves room below the limit of a patch for the settings that users add later.
const SETTINGS_PER_PATCH: usize = 80;

const NAME: [(&str, &str); 1] = [("", "cluster.clusterName")];
const ENDPOINT: [(&str, &str); 2] = [
    ("", "cluster.controlPlane.endpoint"),
    ("KubeClusterConfig", ""),
];

/// Arguments of Kubernetes components that identify a machine.
const INDIVIDUAL_ARGUMENTS: [&str; 4] = [
    "advertise-address",
    "hostname-override",
    "node-ip",
    "provider-id",
];

/// One entry of a machine, or all its documents of an ordered kind, as a patch that sets nothing else.
#[derive(PartialEq, Eq, Hash)]
struct Setting {
    entry: Entry,
    text: String,
}

/// Whether all machines have the same value, so that the base can supply it.
#[derive(Clone, Copy)]
struct Agreement {
    endpoint: bool,
    issuer: bool,
}

struct Machine {
    host: String,
    role: MachineRole,
    settings: Vec<Setting>,
}

pub fn read(
    project: &mut Project,
    path: &Path,
    with_bases: bool,
    stdin: &mut Stdin<'_>,
) -> Result<(), Problem> {
    let configurations = load::load(project, path, stdin)?;
    let endpoints: HashSet<_> = configurations.iter().filter_map(endpoint).collect();
    let issuers: HashSet<_> = configurations.iter().filter_map(issuer).collect();
    let agreement = Agreement {
        endpoint: endpoints.len() < 2,
        issuer: issuers.len() < 2,
    };
    let known = base::set_unknown_aside(project, &configurations, with_bases);
    let mut machines = Vec::new();
    for (configuration, known) in configurations.iter().zip(known) {
        if !project.hosts.insert(configuration.stem.clone()) {
            return Err(Problem::Expected("only one configuration for each machine"));
        }
        let in_document = ("KubeClusterConfig", "clusterName");
        let name = find(&configuration.documents, "cluster.clusterName", in_document);
        if let Some(name) = name
            && project.cluster.get_or_insert_with(|| name.to_owned()) != name
        {
            return Err(Problem::Expected("only one cluster in an import"));
        }
        let documents = without_generated(project, configuration, known, agreement)?;
        let (id, role) = (&configuration.stem, configuration.role);
        project.listed.hosts.push(Host {
            address: id.parse::<IpAddr>().is_ok().then(|| id.clone()),
            ..Host::new(id, role, Image::default())
        });
        machines.push(Machine {
            host: configuration.stem.clone(),
            role: configuration.role,
            settings: settings(project, configuration, &documents),
        });
    }
    for role in ROLES.into_iter().filter(|_| with_bases) {
        project
            .bases
            .extend(base::derive(&configurations, role)?.map(|text| (role, text)));
    }
    project.configurations = configurations;
    for (name, scope, settings) in groups(&machines) {
        let origin = match &scope {
            Scope::Hosts(_, hosts) => hosts.concat(),
            _ => format!("{name} machines"),
        };
        for documents in combine(&settings)? {
            project.add(name, &origin, scope.clone(), Ok(documents.into()));
        }
    }
    Ok(())
}

fn endpoint(configuration: &Configuration) -> Option<&str> {
    let path = "cluster.controlPlane.endpoint";
    find(
        &configuration.documents,
        path,
        ("KubeClusterConfig", "endpoint"),
    )
}

fn issuer(configuration: &Configuration) -> Option<&str> {
    configuration
        .documents
        .iter()
        .find_map(|own| own.at("issuer.issuerURL").text())
}

/// The documents without identity, keys, installer and defaults.
fn without_generated(
    project: &mut Project,
    configuration: &Configuration,
    mut documents: Vec<Node>,
    agreement: Agreement,
) -> Result<Vec<Node>, Problem> {
    let defaults = Defaults::of(&configuration.documents, configuration.role)?;
    if configuration.is_complete() {
        for path in defaults.add_deletions(&mut documents) {
            project.warnings.insert(format!(
                "{path} does not start with the items that Talos generates, which no patch can delete. To leave them out of new machines, add --base-dir DIR."
            ));
        }
    } else {
        project.warnings.insert(format!(
            "{} has no machine.ca, so it may be a patch. Its import deletes none of Talos' defaults.",
            configuration.stem
        ));
    }
    for document in &mut documents {
        if identity(document).0 == "KubeServiceAccountConfig"
            && agreement.issuer
            && issuer(configuration) == endpoint(configuration)
        {
            take(document, "issuer.issuerURL");
        }
    }
    let secrets = keys::remove(project, &mut documents, &Scope::Role(configuration.role));
    keys::leave_out(project, &mut documents, &NAME, keys::ADVICE);
    if agreement.endpoint {
        keys::leave_out(project, &mut documents, &ENDPOINT, keys::ADVICE);
    }
    keys::leave_out(project, &mut documents, &INSTALLERS, IMAGE);
    // A key may have been copied to another setting.
    for secret in secrets
        .iter()
        .flat_map(Node::scalars)
        .filter(|text| looks_random(text))
    {
        project.variables.mark_whole(secret, Sensitivity::Secret);
    }
    defaults.subtract(&mut documents);
    Ok(documents)
}

fn settings(
    project: &mut Project,
    configuration: &Configuration,
    documents: &[Node],
) -> Vec<Setting> {
    let mut settings: Vec<Setting> = Vec::new();
    for piece in documents.iter().flat_map(pieces) {
        let (entries, refusals) = ichor_machine_config::read(&yaml::render(&piece))
            .unwrap_or_else(|error| (ichor_machine_config::Entries::default(), vec![error]));
        for refusal in refusals {
            project.may_lack_rules |= piece.get("portSelector").is_some();
            let problem = match refusal {
                PatchError::Exceeds(Limit::Size | Limit::RenderedSize) => {
                    Problem::LargeSetting(title(&piece))
                }
                PatchError::Exceeds(_) => Problem::InFile(title(&piece), Box::new(refusal.into())),
                _ => refusal.into(),
            };
            project.omit(&configuration.stem, problem);
        }
        for image in entries.images() {
            project.leave_with(&image, KUBERNETES_IMAGES);
        }
        let entries = entries.without_images(None);
        // The deletion of a document includes the settings that are entries of their own.
        let is_deleted = piece.get("$patch").is_some();
        for entry in entries
            .keys()
            .filter(|entry| !is_deleted || entry.is_document())
        {
            let mut one = entries.clone();
            one.retain(|other| other == entry);
            let series = settings.iter_mut().find(|other| {
                other.entry.map == entry.map && ORDERED_KINDS.contains(&entry.map.as_str())
            });
            match (patch(&one, configuration.role), series) {
                (Some(text), Some(series)) => series.text.extend(["---\n", &text]),
                (Some(text), None) => settings.push(Setting {
                    entry: entry.clone(),
                    text,
                }),
                (None, _) => project.leave_with(&entry.title(), "workers do not use this setting"),
            }
        }
    }
    settings
}

/// The name of one of the [`pieces`].
fn title(piece: &Node) -> String {
    match (identity(piece), piece.members()) {
        (("", _), [(section, content)]) => {
            let fields = content.members().iter().map(|(field, _)| field.as_str());
            std::iter::once(section.as_str()).chain(fields).join(".")
        }
        ((kind, name), _) => ichor_machine_config::title(kind, name),
    }
}

/// Divides a document, because a complete configuration can exceed the limits of one patch.
fn pieces(document: &Node) -> Vec<Node> {
    let single = |key: &str, value: Node| Node::Map(vec![(key.to_owned(), value)]);
    let chunks = |value: &Node| -> Vec<Node> {
        match value.members() {
            fields if fields.len() > SETTINGS_PER_PATCH => fields
                .chunks(SETTINGS_PER_PATCH)
                .map(|chunk| Node::Map(chunk.to_vec()))
                .collect(),
            _ => vec![value.clone()],
        }
    };
    match identity(document).0 {
        "" => {
            let mut all = Vec::new();
            for (section, content) in document.members() {
                if !matches!(content, Node::Map(_)) {
                    all.push(single(section, content.clone()));
                }
                for (field, value) in content.members() {
                    for chunk in chunks(value) {
                        all.push(single(section, single(field, chunk)));
                    }
                }
            }
            all
        }
        "SysctlConfig" | "SysfsConfig" => {
            let header = [
                ("apiVersion", document.at("apiVersion")),
                ("kind", document.at("kind")),
            ];
            let each = chunks(document.at("params")).into_iter();
            each.map(|chunk| map(header.into_iter().chain([("params", &chunk)])))
                .collect()
        }
        _ => vec![document.clone()],
    }
}

/// The name, scope and settings of each patch. A setting has the widest scope whose machines all have it.
fn groups(machines: &[Machine]) -> Vec<(&'static str, Scope, Vec<&Setting>)> {
    let index = |machine: &Machine| usize::from(machine.role != ROLES[0]);
    let (mut sizes, mut counts) = ([0_usize; 2], HashMap::<&Setting, [usize; 2]>::new());
    for machine in machines {
        sizes[index(machine)] += 1;
        for setting in machine.settings.iter().collect::<HashSet<_>>() {
            counts.entry(setting).or_default()[index(machine)] += 1;
        }
    }
    let mut groups = vec![("all", Scope::Shared, Vec::new())];
    groups.extend(ROLES.map(|role| (role.as_str(), Scope::Role(role), Vec::new())));
    let mut placed = HashSet::new();
    for machine in machines {
        let role = index(machine);
        let scope = Scope::host(machine.role, &machine.host);
        groups.push(("machine", scope, Vec::new()));
        for setting in &machine.settings {
            let count = counts[setting];
            let group = if count == sizes && !sizes.contains(&0) {
                0
            } else if count[role] == sizes[role] && (sizes[role] > 1 || !may_be_individual(setting))
            {
                1 + role
            } else {
                groups.len() - 1
            };
            if placed.insert((group, setting)) {
                groups[group].2.push(setting);
            }
        }
    }
    groups
}

/// Whether a value that only one machine shows could be wrong for the next machine of its role.
fn may_be_individual(Setting { entry, text }: &Setting) -> bool {
    let map = entry.map.as_str();
    if yaml::parse(text).is_ok_and(|documents| documents.iter().all(only_deletes)) {
        return false;
    }
    if map.ends_with(".extraArgs") {
        return INDIVIDUAL_ARGUMENTS.contains(&entry.key.as_str());
    }
    if map.starts_with("cluster.") || (map.starts_with("Kube") && map != "KubeNodeConfig") {
        return false;
    }
    matches!(
        risk(map, &entry.key, None).class,
        Class::Network | Class::Install
    ) || map.ends_with("VolumeConfig")
        || map.starts_with("machine.node")
        || [
            "machine.certSANs",
            "machine.disks",
            "ExtensionServiceConfig",
        ]
        .contains(&map)
}

fn only_deletes(node: &Node) -> bool {
    let mut fields = node.members().iter();
    keys::has_settings(node)
        && fields.all(|(key, value)| key == "$patch" || is_header(key) || only_deletes(value))
}

/// Joins settings into as few patches as the limits allow.
fn combine(settings: &[&Setting]) -> Result<Vec<Vec<Node>>, Problem> {
    let mut patches: Vec<BTreeMap<(String, usize), Node>> = Vec::new();
    let mut names = Vec::new();
    let (mut count, mut size) = (0, 0);
    for setting in settings {
        if patches.is_empty()
            || count == SETTINGS_PER_PATCH
            || size + setting.text.len() > PATCH_LIMIT / 2
        {
            patches.push(BTreeMap::new());
            (count, size) = (0, 0);
        }
        (count, size) = (count + 1, size + setting.text.len());
        for document in yaml::parse(&setting.text)? {
            let (kind, name) = identity(&document);
            // Documents of one kind keep their order, which matters for authorizers.
            let is_deleted = document.get("$patch").is_some();
            let key = (kind.to_owned(), name.to_owned(), is_deleted);
            let index = names
                .iter()
                .position(|known| *known == key)
                .unwrap_or(names.len());
            names.push(key);
            if let Some(patch) = patches.last_mut() {
                let joined = patch.entry((kind.to_owned(), index)).or_insert(Node::Null);
                join(joined, &document);
            }
        }
    }
    Ok(patches
        .into_iter()
        .map(|patch| patch.into_values().collect())
        .collect())
}

fn join(into: &mut Node, from: &Node) {
    if from.members().is_empty() {
        into.clone_from(from);
    }
    for (key, value) in from.members() {
        join(into.slot(key), value);
    }
}
