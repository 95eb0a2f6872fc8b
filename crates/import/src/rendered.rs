//! Implements `--rendered`: divides complete machine configurations into shared, role and host patches.

mod base;
mod load;

use std::collections::BTreeMap;
use std::path::Path;

use ichor_api::MachineRole;
use ichor_api::config_patch::PATCH_LIMIT;
use ichor_machine_config::{Class, Entry, Sensitivity, patch, risk, yaml};

use crate::defaults::Defaults;
use crate::manifests::KUBERNETES_IMAGES;
use crate::problem::Problem;
use crate::project::{Project, ROLES, Scope};
use crate::tree::{Node, Tree as _, identity, is_header, map, take};
use crate::verify::Configuration;
use crate::{Stdin, identity as keys};

/// Leaves room below the limit of a patch for the settings that users add later.
const SETTINGS_PER_PATCH: usize = 80;

const CLUSTER: [(&str, &str); 3] = [
    ("", "cluster.clusterName"),
    ("", "cluster.controlPlane.endpoint"),
    ("KubeClusterConfig", ""),
];
const INSTALLERS: [(&str, &str); 2] = [
    ("", "machine.install.image"),
    ("UnattendedInstallConfig", "installer.image"),
];

/// Arguments of Kubernetes components that identify a machine.
const INDIVIDUAL_ARGUMENTS: [&str; 4] = [
    "advertise-address",
    "hostname-override",
    "node-ip",
    "provider-id",
];

/// One entry of a machine, as a patch that sets nothing else.
#[derive(PartialEq)]
struct Setting {
    entry: Entry,
    text: String,
}

struct Machine {
    host: String,
    role: MachineRole,
    settings: Vec<Setting>,
}

pub fn read(
    project: &mut Project<'_>,
    path: &Path,
    with_bases: bool,
    stdin: &mut Stdin<'_>,
) -> Result<(), Problem> {
    let configurations = load::load(project, path, stdin)?;
    let mut machines = Vec::new();
    for configuration in &configurations {
        if !project.hosts.insert(configuration.stem.clone()) {
            return Err(Problem::Expected("only one configuration for each machine"));
        }
        let name = find(
            &configuration.documents,
            "cluster.clusterName",
            "KubeClusterConfig",
            "clusterName",
        );
        if let Some(name) = name
            && project.cluster.get_or_insert_with(|| name.to_owned()) != name
        {
            return Err(Problem::Expected("only one cluster in an import"));
        }
        let documents = without_generated(project, configuration)?;
        machines.push(Machine {
            host: configuration.stem.clone(),
            role: configuration.role,
            settings: settings(project, configuration, &documents),
        });
    }
    for role in ROLES.into_iter().filter(|_| with_bases) {
        let mut all = machines.iter().zip(&configurations);
        if let Some((machine, configuration)) = all.find(|(machine, _)| machine.role == role) {
            let own = machine
                .settings
                .iter()
                .filter(|setting| matches!(scope(setting, machine, &machines), Scope::Hosts(..)));
            let text = base::derive(configuration, &own.collect::<Vec<_>>())?;
            project.bases.push((role, text));
        }
    }
    project.configurations = configurations;
    let mut groups = vec![("all", Scope::Shared, Vec::new())];
    groups.extend(ROLES.map(|role| (role.as_str(), Scope::Role(role), Vec::new())));
    for machine in &machines {
        groups.push((
            "machine",
            Scope::host(machine.role, &machine.host),
            Vec::new(),
        ));
        for setting in &machine.settings {
            let scope = scope(setting, machine, &machines);
            if let Some((.., settings)) = groups.iter_mut().find(|group| group.1 == scope)
                && !settings.contains(&setting)
            {
                settings.push(setting);
            }
        }
    }
    for (name, scope, settings) in groups {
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

/// A value that is at `path` in the main document, or in `field` of a Talos 1.14 document.
fn find<'a>(documents: &'a [Node], path: &str, kind: &str, field: &str) -> Option<&'a str> {
    documents.iter().find_map(|document| {
        document
            .at(if identity(document).0 == kind {
                field
            } else {
                path
            })
            .text()
    })
}

/// The documents without identity, keys, installer and defaults.
fn without_generated(
    project: &mut Project<'_>,
    configuration: &Configuration,
) -> Result<Vec<Node>, Problem> {
    let original = &configuration.documents;
    let mut documents = original.clone();
    let defaults = Defaults::of(original, configuration.role)?;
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
    let endpoint = find(
        original,
        "cluster.controlPlane.endpoint",
        "KubeClusterConfig",
        "endpoint",
    );
    for document in &mut documents {
        if identity(document).0 == "KubeServiceAccountConfig"
            && document.at("issuer.issuerURL").text() == endpoint
        {
            take(document, "issuer.issuerURL");
        }
    }
    let secrets = keys::remove(project, &mut documents, &Scope::Role(configuration.role));
    keys::leave_out(project, &mut documents, &CLUSTER, keys::ADVICE);
    let advice = "to change the image, set spec.upgrades.installers of the TalosCluster";
    keys::leave_out(project, &mut documents, &INSTALLERS, advice);
    // A key may have been copied to another setting, and free text may hold one without a label.
    for secret in secrets
        .iter()
        .flat_map(Node::scalars)
        .filter(|text| looks_random(text))
    {
        project.variables.mark_whole(secret, Sensitivity::Secret);
    }
    let texts = documents.iter().flat_map(Node::scalars);
    for word in texts.flat_map(random_words) {
        project.variables.mark_whole(word, Sensitivity::Possible);
    }
    defaults.subtract(&mut documents);
    Ok(documents)
}

fn looks_random(text: &str) -> bool {
    text.len() >= 20
        && text.contains(|c: char| c.is_ascii_digit())
        && text.contains(char::is_alphabetic)
}

/// The parts of `text` that could be keys or tokens.
fn random_words(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for token in text.split(|c: char| !c.is_ascii_alphanumeric() && !"+/-_".contains(c)) {
        // Base64 and UUIDs contain separators. So do paths, but those have one case and few digits.
        let has_both_cases =
            token.contains(char::is_uppercase) && token.contains(char::is_lowercase);
        let digits = token.chars().filter(char::is_ascii_digit).count();
        if has_both_cases || digits > 4 {
            found.push(token);
        }
        found.extend(token.split(['/', '-', '_']));
    }
    found.retain(|word| looks_random(word));
    found
}

fn settings(
    project: &mut Project<'_>,
    configuration: &Configuration,
    documents: &[Node],
) -> Vec<Setting> {
    let mut settings = Vec::new();
    for piece in documents.iter().flat_map(pieces) {
        let (entries, refusals) = ichor_machine_config::read(&yaml::render(&piece))
            .unwrap_or_else(|error| (ichor_machine_config::Entries::default(), vec![error]));
        for refusal in refusals {
            project.may_lack_rules |= piece.get("portSelector").is_some();
            project.omit(&configuration.stem, refusal);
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
            match patch(&one, configuration.role) {
                Some(text) => settings.push(Setting {
                    entry: entry.clone(),
                    text,
                }),
                None => project.leave_with(&entry.title(), "workers do not use this setting"),
            }
        }
    }
    settings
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
                    all.extend(
                        chunks(value)
                            .into_iter()
                            .map(|chunk| single(section, single(field, chunk))),
                    );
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

/// The widest scope in which all machines have `setting`.
fn scope(setting: &Setting, machine: &Machine, machines: &[Machine]) -> Scope {
    let has = |other: &Machine| other.settings.contains(setting);
    let peers = || machines.iter().filter(|other| other.role == machine.role);
    if peers().count() < machines.len() && machines.iter().all(has) {
        Scope::Shared
    } else if peers().all(has) && (peers().count() > 1 || !may_be_individual(setting)) {
        Scope::Role(machine.role)
    } else {
        Scope::host(machine.role, &machine.host)
    }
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
            let key = (kind.to_owned(), name.to_owned());
            let index = names
                .iter()
                .position(|known| *known == key)
                .unwrap_or(names.len());
            names.push(key);
            if let Some(patch) = patches.last_mut() {
                join(
                    patch.entry((kind.to_owned(), index)).or_insert(Node::Null),
                    &document,
                );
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
