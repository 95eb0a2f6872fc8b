//! An imported cluster, its patches in Git, and an agent whose every change succeeds.

#![allow(missing_docs, clippy::unwrap_used, reason = "test helpers")]

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosMachine;
use ichor_import::{Env, Options};
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::{
    Context, Effect, ParsedPatch, Seal, merge_all, on_record, plan, wanted,
};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

const HOSTS: [(&str, &str); 3] = [
    ("cp-1", "controlplane"),
    ("w-1", "worker"),
    ("w-2", "worker"),
];
const LOAD_BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The documents of a patch or configuration, by kind and name.
type Documents = BTreeMap<(String, String), Value>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Sysctl,
    Mirror,
    File,
    Names,
    Exemption,
    Enforce,
    Prism,
    Seccomp,
    LoadBalancers,
}

const TOPICS: [Topic; 9] = [
    Topic::Sysctl,
    Topic::Mirror,
    Topic::File,
    Topic::Names,
    Topic::Exemption,
    Topic::Enforce,
    Topic::Prism,
    Topic::Seccomp,
    Topic::LoadBalancers,
];

/// Where a topic is written, and the `map` of its entry.
struct Place {
    document: (String, String),
    path: Vec<&'static str>,
    entry: String,
}

impl Topic {
    fn place(self, minor: u8) -> Place {
        let admission = "KubeAdmissionControlConfig";
        let (kind, name, path): (_, _, &[_]) = match (self, minor) {
            (Self::Sysctl, _) => ("", "", &["machine", "sysctls"]),
            (Self::Mirror, _) => ("RegistryMirrorConfig", "example.test", &["endpoints"]),
            (Self::File, _) => ("", "", &["machine", "files"]),
            (Self::Names, _) => ("", "", &["machine", "certSANs"]),
            (Self::Exemption | Self::Enforce, 13) => {
                ("", "", &["cluster", "apiServer", "admissionControl"])
            }
            (Self::Exemption, _) => (admission, "PodSecurity", &["configuration", "exemptions"]),
            (Self::Enforce, _) => (admission, "PodSecurity", &["configuration", "defaults"]),
            (Self::Prism, 13) => ("", "", &["machine", "features", "kubePrism"]),
            (Self::Prism, _) => ("KubePrismConfig", "", &["port"]),
            (Self::Seccomp, 13) => (
                "",
                "",
                &["machine", "kubelet", "defaultRuntimeSeccompProfileEnabled"],
            ),
            (Self::Seccomp, _) => (
                "KubeletConfig",
                "",
                &["defaultRuntimeSeccompProfileEnabled"],
            ),
            (Self::LoadBalancers, 13) => ("", "", &["machine", "nodeLabels"]),
            (Self::LoadBalancers, _) => ("KubeNodeConfig", "", &["labels"]),
        };
        let entry = match kind {
            "" => path.join("."),
            "KubeNodeConfig" => "machine.nodeLabels".to_owned(),
            _ => kind.to_owned(),
        };
        Place {
            document: (kind.to_owned(), name.to_owned()),
            path: path.to_vec(),
            entry,
        }
    }

    fn value(self, minor: u8, variant: u8) -> Value {
        let admission = |key: &str, value: Value| match minor {
            13 => json!([{"name": "PodSecurity", "configuration": {key: value}}]),
            _ => value,
        };
        let (text, port) = (format!("v{variant}"), 7446 + u16::from(variant));
        match self {
            Self::Sysctl => json!({"vm.swappiness": text}),
            Self::Mirror => json!([{"url": format!("https://{text}.test")}]),
            Self::File => json!([{"path": "/var/a", "op": "create", "content": text}]),
            Self::Names => json!([text, format!("other-{text}")]),
            Self::Exemption => admission("exemptions", json!({"namespaces": [text]})),
            Self::Enforce => {
                let level = ["restricted", "privileged", "baseline"][usize::from(variant)];
                admission("defaults", json!({"enforce": level}))
            }
            Self::Prism if minor == 13 => json!({"enabled": variant > 0, "port": port}),
            Self::Prism => json!(port),
            Self::Seccomp => json!(variant == 1),
            Self::LoadBalancers if variant == 0 => json!({LOAD_BALANCERS: {"$patch": "delete"}}),
            Self::LoadBalancers => json!({LOAD_BALANCERS: text}),
        }
    }
}

impl Place {
    fn get<'d>(&self, documents: &'d Documents) -> Option<&'d Value> {
        self.path
            .iter()
            .try_fold(documents.get(&self.document)?, |value, key| value.get(key))
    }

    fn put(&self, documents: &mut Documents, value: Value) {
        let root = documents.entry(self.document.clone()).or_default();
        *self.path.iter().fold(root, |value, key| &mut value[*key]) = value;
    }

    /// Also removes the maps and the document that become empty.
    fn take(&self, documents: &mut Documents) -> Option<Value> {
        fn take(parent: &mut Value, path: &[&str]) -> Option<Value> {
            let fields = parent.as_object_mut()?;
            if path.len() == 1 {
                return fields.remove(path[0]);
            }
            let taken = take(fields.get_mut(path[0])?, &path[1..]);
            fields.retain(|key, value| key != path[0] || *value != json!({}));
            taken
        }
        let taken = take(documents.get_mut(&self.document)?, &self.path);
        documents.retain(|_, content| *content != json!({}));
        taken
    }
}

/// The order in which the agent sees the two halves of a commit.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    Together,
    OldFirst,
    NewFirst,
}

/// A commit, or a replacement. Patches are numbered modulo their count, and a target has a bit for each machine.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    Set(usize, Topic, u8),
    Drop(usize, Topic),
    Rename {
        patch: usize,
        order: Order,
        adopts: bool,
        edit: Option<(Topic, u8)>,
    },
    Split(usize, Topic, Order),
    Priority(usize, i32),
    Target(usize, u8),
    Delete(usize),
    Replace(usize),
}

#[derive(Clone, Debug)]
pub struct History {
    pub minor: u8,
    /// The settings before the import, each with its variant and its machines.
    pub initial: Vec<(Topic, u8, u8)>,
    pub changes: Vec<Change>,
}

pub fn histories(minor: u8) -> impl Strategy<Value = History> {
    let (patch, variant, topic) = (|| 0..6_usize, || 0..3_u8, || select(TOPICS.to_vec()));
    let order = || select(vec![Order::Together, Order::OldFirst, Order::NewFirst]);
    let target = || select(vec![7_u8, 7, 7, 6, 1, 2, 5]);
    let change = prop_oneof![
        3 => (patch(), topic(), variant()).prop_map(|(p, t, v)| Change::Set(p, t, v)),
        4 => (patch(), topic()).prop_map(|(p, t)| Change::Drop(p, t)),
        3 => (patch(), order(), prop::bool::weighted(0.8), prop::option::of((topic(), variant())))
            .prop_map(|(patch, order, adopts, edit)| Change::Rename { patch, order, adopts, edit }),
        2 => (patch(), topic(), order()).prop_map(|(p, t, o)| Change::Split(p, t, o)),
        1 => (patch(), -102..-96).prop_map(|(p, priority)| Change::Priority(p, priority)),
        1 => (patch(), target()).prop_map(|(p, target)| Change::Target(p, target)),
        1 => patch().prop_map(Change::Delete),
        1 => (0..3_usize).prop_map(Change::Replace),
    ];
    (
        prop::collection::vec((topic(), variant(), target()), 1..10),
        prop::collection::vec(change, 0..9),
    )
        .prop_map(move |(initial, changes)| History {
            minor,
            initial,
            changes,
        })
}

struct Unencrypted;

impl Seal for Unencrypted {
    fn seal(&self, text: &str) -> String {
        text.to_owned()
    }

    fn open(&self, sealed: &str) -> Option<String> {
        Some(sealed.to_owned())
    }
}

fn parse(text: &str) -> Documents {
    let each = documents(text)
        .unwrap()
        .into_iter()
        .map(|(_, mut content)| {
            let [_, kind, name] = ["apiVersion", "kind", "name"].map(|key| {
                let value = content
                    .as_object_mut()
                    .unwrap()
                    .remove(key)
                    .unwrap_or_default();
                value.as_str().unwrap_or_default().to_owned()
            });
            ((kind, name), content)
        });
    each.collect()
}

fn text(documents: &Documents) -> String {
    let mut texts = Vec::new();
    for ((kind, name), content) in documents {
        let mut whole = content.clone();
        if !kind.is_empty() {
            (whole["apiVersion"], whole["kind"]) = (json!("v1alpha1"), json!(kind));
        }
        if !name.is_empty() {
            whole["name"] = json!(name);
        }
        texts.push(whole.to_string());
    }
    if texts.is_empty() {
        "machine: {}".to_owned()
    } else {
        texts.join("\n---\n")
    }
}

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn target(mask: u8) -> Value {
    let hosts = (0..3).filter(|index| mask >> index & 1 == 1);
    json!({"machines": hosts.map(|index| HOSTS[index].0).collect::<Vec<_>>()})
}

#[derive(Clone)]
struct Patch {
    name: String,
    spec: Value,
    documents: Documents,
}

impl Patch {
    fn manifest(&self) -> Value {
        let mut spec = self.spec.clone();
        spec["patch"] = json!(text(&self.documents));
        object("TalosConfigPatch", &self.name, &spec)
    }

    fn parsed(&self) -> ParsedPatch {
        let parsed = ParsedPatch::new(serde_json::from_value(self.manifest()).unwrap());
        parsed.entries.as_ref().unwrap();
        parsed
    }
}

pub struct Machine {
    pub object: TalosMachine,
    pub base: String,
    pub text: String,
    active: String,
    boots: u32,
    /// The entries whose adopting patch has left without a successor that adopts.
    abandoned: BTreeSet<String>,
}

impl Machine {
    fn install((name, role): (&str, &str), base: &str, patches: &[ParsedPatch]) -> Self {
        let spec = json!({"clusterRef": {"name": "main"}, "role": role, "address": "192.0.2.1"});
        let mut object = TalosMachine::new(name, serde_json::from_value(spec).unwrap());
        let context = Context {
            seal: Some(&Unencrypted),
            ..Context::new(patches, &object)
        };
        let plan = merge_all(&context, &[], &wanted(patches, &object), base).unwrap();
        object.status.get_or_insert_default().configuration = plan.entries;
        let text = plan.text.unwrap_or_else(|| base.to_owned());
        Self {
            object,
            base: base.to_owned(),
            active: text.clone(),
            text,
            boots: 0,
            abandoned: BTreeSet::new(),
        }
    }

    /// Plans until nothing changes. Staged changes stay staged unless the machine `may_reboot`.
    fn converge(&mut self, patches: &[ParsedPatch], may_reboot: bool) -> Result<(), String> {
        for _ in 0..30 {
            let context = Context {
                seal: Some(&Unencrypted),
                ..Context::new(patches, &self.object)
            };
            let (recorded, wanted) = (on_record(&self.object), wanted(patches, &self.object));
            let plan = plan(
                &context,
                recorded,
                &wanted,
                &self.active,
                &self.text,
                &self.boots.to_string(),
            )
            .unwrap();
            if !plan.held.is_empty() {
                return Err(format!("{:?}", plan.held));
            }
            let status = self.object.status.get_or_insert_default();
            // The agent stores these first, and plans again.
            if plan.left_behind != status.left_behind {
                status.left_behind = plan.left_behind;
                continue;
            }
            let is_done = plan.text.is_none() && plan.entries == status.configuration;
            status.configuration = plan.entries;
            if let Some(text) = plan.text {
                if plan.effect != Effect::AtBoot {
                    self.active.clone_from(&text);
                }
                if plan.effect != Effect::Tried {
                    self.text = text;
                }
            } else if is_done && may_reboot && self.object.waits_for_boot() {
                self.boots += 1;
                self.active.clone_from(&self.text);
            } else if is_done {
                return Ok(());
            }
        }
        Err(format!(
            "the plans do not converge: {:?}",
            self.object.status
        ))
    }

    /// The entries that `config diff` lists.
    pub fn left_behind(&self) -> BTreeSet<String> {
        ichor_machine_config::left_behind(&self.object)
            .map(|left| left.map.clone())
            .collect()
    }
}

pub struct Cluster {
    pub machines: Vec<Machine>,
    minor: u8,
    patches: Vec<Patch>,
    files: tempfile::TempDir,
}

impl Cluster {
    /// `generate` returns the output of `talosctl gen config` for a minor version and a role.
    pub fn run(history: &History, generate: impl Fn(u8, &str) -> String) -> Result<Self, String> {
        let mut cluster = Self::import(history, generate);
        let texts = |cluster: &Self| {
            cluster
                .machines
                .iter()
                .map(|m| m.text.clone())
                .collect::<Vec<_>>()
        };
        let before = texts(&cluster);
        cluster.converge(true)?;
        if texts(&cluster) != before {
            return Err("the adoption changed a machine".to_owned());
        }
        for (number, change) in history.changes.iter().enumerate() {
            cluster.change(number, *change)?;
            cluster.converge(true)?;
        }
        cluster.compare("derived")?;
        cluster.compare("generated")?;
        Ok(cluster)
    }

    fn import(
        History { minor, initial, .. }: &History,
        generate: impl Fn(u8, &str) -> String,
    ) -> Self {
        let files = tempfile::tempdir().unwrap();
        let save = |folder: &str, name: &str, text: &str| {
            let folder = files.path().join(folder);
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join(format!("{name}.yaml")), text).unwrap();
        };
        let mut patches = Vec::new();
        for (topic, variant, mask) in initial {
            let mut documents = Documents::new();
            topic
                .place(*minor)
                .put(&mut documents, topic.value(*minor, *variant));
            let spec = json!({"clusterRef": {"name": "main"}, "target": target(*mask)});
            patches.push(
                Patch {
                    name: patches.len().to_string(),
                    spec,
                    documents,
                }
                .parsed(),
            );
        }
        let mut machines = HOSTS.map(|host @ (name, role)| {
            let generated = generate(*minor, role);
            let mut machine = Machine::install(host, &generated, &patches);
            machine.object.status = None;
            save("generated", role, &generated);
            save("running", name, &machine.text);
            machine
        });
        let (running, env) = (files.path().join("running"), Env::new());
        let options = Options {
            default_cluster: None,
            files: &[],
            rendered: Some(&running),
            bases: true,
            cluster: Some("main"),
            role: None,
            machines: &[],
            rename: &[],
            env_files: &[],
            public: &[],
            against: None,
            priority: -100,
            prefix: None,
            taken: &[],
            partial: false,
            layout: ichor_import::Layout::Stream,
        };
        let manifests = ichor_import::convert(options, &env, &mut |_| Ok(Vec::new()))
            .unwrap()
            .manifests()
            .unwrap();
        for (role, base) in &manifests.bases {
            save("derived", role.as_str(), base);
            for machine in machines.iter_mut().filter(|m| m.object.spec.role == *role) {
                machine.base.clone_from(base);
            }
        }
        let patches = manifests.patches.iter().map(|patch| Patch {
            name: patch["metadata"]["name"].as_str().unwrap().to_owned(),
            spec: patch["spec"].clone(),
            documents: parse(patch["spec"]["patch"].as_str().unwrap()),
        });
        let mut patches: Vec<_> = patches.collect();
        // The install disk gets a patch that no change touches, because Talos requires a disk.
        let disk = match minor {
            13 => Place {
                document: Default::default(),
                path: vec!["machine", "install"],
                entry: String::new(),
            },
            _ => Place {
                document: ("UnattendedInstallConfig".to_owned(), String::new()),
                path: vec!["provisioning"],
                entry: String::new(),
            },
        };
        let mut documents = Documents::new();
        if let Some(value) = patches
            .iter_mut()
            .find_map(|patch| disk.take(&mut patch.documents))
        {
            disk.put(&mut documents, value);
        }
        let spec = json!({"clusterRef": {"name": "main"}, "target": target(7), "priority": -1000, "adopt": true});
        patches.insert(
            0,
            Patch {
                name: "disk".to_owned(),
                spec,
                documents,
            },
        );
        Self {
            machines: machines.into(),
            minor: *minor,
            patches,
            files,
        }
    }

    pub fn parsed(&self) -> Vec<ParsedPatch> {
        self.patches.iter().map(Patch::parsed).collect()
    }

    fn converge(&mut self, may_reboot: bool) -> Result<(), String> {
        let patches = self.parsed();
        self.machines
            .iter_mut()
            .try_for_each(|machine| machine.converge(&patches, may_reboot))
    }

    fn change(&mut self, number: usize, change: Change) -> Result<(), String> {
        let (minor, count) = (self.minor, self.patches.len() - 1);
        let at = |patch: usize| 1 + patch % count;
        // New names sort before and after the imported ones.
        let name = format!("{}{number}", ["a", "z"][number % 2]);
        match change {
            Change::Replace(index) => {
                self.machines[index] =
                    Machine::install(HOSTS[index], &self.machines[index].base, &self.parsed());
            }
            _ if count == 0 => {}
            Change::Set(patch, topic, variant) => topic.place(minor).put(
                &mut self.patches[at(patch)].documents,
                topic.value(minor, variant),
            ),
            Change::Drop(patch, topic) => drop(
                topic
                    .place(minor)
                    .take(&mut self.patches[at(patch)].documents),
            ),
            Change::Priority(patch, priority) => {
                self.patches[at(patch)].spec["priority"] = json!(priority);
            }
            Change::Target(patch, mask) => {
                self.abandon(at(patch), !mask);
                self.patches[at(patch)].spec["target"] = target(mask);
            }
            Change::Delete(patch) => {
                self.abandon(at(patch), 7);
                self.patches.remove(at(patch));
            }
            Change::Rename {
                patch,
                order,
                adopts,
                edit,
            } => {
                let mut new = Patch {
                    name,
                    ..self.patches[at(patch)].clone()
                };
                new.spec["adopt"] = json!(adopts);
                if let Some((topic, variant)) = edit {
                    topic
                        .place(minor)
                        .put(&mut new.documents, topic.value(minor, variant));
                }
                if !adopts {
                    self.abandon(at(patch), 7);
                }
                self.commit(order, new, |patches| drop(patches.remove(at(patch))))?;
            }
            Change::Split(patch, topic, order) => {
                let (old, place) = (&self.patches[at(patch)], topic.place(minor));
                if let Some(value) = place.get(&old.documents) {
                    let mut new = Patch {
                        name,
                        spec: old.spec.clone(),
                        documents: Documents::new(),
                    };
                    place.put(&mut new.documents, value.clone());
                    self.commit(order, new, |patches| {
                        place.take(&mut patches[at(patch)].documents);
                    })?;
                }
            }
        }
        Ok(())
    }

    fn commit(
        &mut self,
        order: Order,
        new: Patch,
        change_old: impl Fn(&mut Vec<Patch>),
    ) -> Result<(), String> {
        if let Order::NewFirst = order {
            self.patches.push(new);
            self.converge(false)?;
            change_old(&mut self.patches);
            return Ok(());
        }
        change_old(&mut self.patches);
        if let Order::OldFirst = order {
            self.converge(false)?;
        }
        self.patches.push(new);
        Ok(())
    }

    fn abandon(&mut self, patch: usize, mask: u8) {
        let patch = self.patches[patch].parsed();
        for (index, machine) in self.machines.iter_mut().enumerate() {
            if mask >> index & 1 == 1 && patch.patch.spec.adopt && patch.reaches(&machine.object) {
                machine.abandoned.extend(
                    patch
                        .entries
                        .as_ref()
                        .unwrap()
                        .keys()
                        .map(|entry| entry.map.clone()),
                );
            }
        }
    }

    fn compare(&self, base: &str) -> Result<(), String> {
        let spec = json!({
            "controlPlane": {"count": 1},
            "talos": {"version": format!("v1.{}.1", self.minor), "credentialsSecretRef": {"name": "a"}},
            "kubernetes": {"version": "v1.36.3"},
            "upgrades": {"installers": [{"target": target(7), "repository": "example.test/installer"}]},
        });
        let mut objects = vec![object("TalosCluster", "main", &spec)];
        objects.extend(self.machines.iter().map(|machine| json!(machine.object)));
        objects.extend(self.patches.iter().map(Patch::manifest));
        let rendered = ichor_import::render(&objects, &self.files.path().join(base), &Env::new())
            .map_err(|error| error.to_string())?;
        for (machine, (name, expected)) in self.machines.iter().zip(&rendered.configurations) {
            let left = machine.left_behind();
            if !left.is_subset(&machine.abandoned) {
                return Err(format!(
                    "{name} lists {left:?}, but only {:?} were abandoned",
                    machine.abandoned
                ));
            }
            let [found, expected] = [&machine.text, expected].map(|text| {
                let mut documents = parse(text);
                for place in TOPICS.map(|topic| topic.place(self.minor)) {
                    if left.contains(&place.entry) {
                        place.take(&mut documents);
                    }
                }
                let mut all = BTreeSet::new();
                for ((kind, name), content) in &documents {
                    add_leaves(&format!("{kind}{name}"), content, &mut all);
                }
                all
            });
            if found != expected {
                return Err(format!(
                    "{name} has {:?}, but the {base} base gives {:?}",
                    &found - &expected,
                    &expected - &found
                ));
            }
        }
        Ok(())
    }
}

/// Adds each scalar with its path, except for images.
fn add_leaves(path: &str, value: &Value, all: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields.iter().filter(|(key, _)| *key != "image") {
                add_leaves(&format!("{path}.{key}"), value, all);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                add_leaves(&format!("{path}[{index}]"), item, all);
            }
        }
        _ => drop(all.insert(format!("{path}={value}"))),
    }
}
