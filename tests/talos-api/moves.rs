//! Moves each setting with two forms on configurations that Talos generated, completely and with each
//! value left out. Talos' library must show the same values afterward, unless Ichor holds the move
//! and names each value that differs.

use std::collections::BTreeMap;

use ichor_api::TalosMachine;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::{Context, ParsedPatch, guarded_paths, merge_all, plan, wanted};
use serde_json::{Value, json};

use crate::conformance::conformance;
use crate::merge::Unencrypted;
use crate::round_trip::talos;

/// A value for the settings that Talos does not generate, as fields.
const FIELDS: &str = "
machine:
  baseRuntimeSpecOverrides: {process: {cwd: /a}}
  controlPlane: {scheduler: {disabled: true}}
  features:
    imageCache: {localEnabled: true}
    kubernetesTalosAPIAccess: {enabled: true, allowedRoles: ['os:reader'], allowedKubernetesNamespaces: [a]}
  kubelet:
    clusterDNS: [10.96.0.53]
    credentialProviderConfig: {kind: CredentialProviderConfig}
    extraArgs: {v: '2'}
    extraConfig: {maxPods: 200, serializeImagePulls: false}
    nodeIP: {validSubnets: [192.0.2.0/24, 198.51.100.0/24]}
  network:
    kubespan: {enabled: true, mtu: 1400}
    nameservers: [192.0.2.53, 192.0.2.54]
    searchDomains: [example.com]
  nodeAnnotations: {a: b}
  nodeTaints: {a: 'b:NoSchedule'}
  time: {servers: [time.example, second.example], bootTimeout: 1m0s}
cluster:
  apiServer: {certSANs: [api.example, old.example], env: {A: b}, extraArgs: {v: '2'}, resources: {requests: {cpu: '1'}}}
  controllerManager: {env: {A: b}, extraArgs: {v: '2'}}
  coreDNS: {image: 'dns.example/coredns:v1'}
  proxy: {mode: ipvs}
  scheduler: {extraArgs: {v: '2'}}";

/// The same as documents.
const DOCUMENTS: &str = "
{kind: CRIBaseRuntimeSpecConfig, overrides: {process: {cwd: /a}}}
{kind: ImageCacheConfig, local: {enabled: true}}
{kind: KubeTalosAPIAccessConfig, allowedRoles: ['os:reader'], allowedKubernetesNamespaces: [a]}
{kind: KubeletConfig, clusterDNS: [10.96.0.53], extraArgs: {v: '2'}, config: {maxPods: 200, serializeImagePulls: false}}
{kind: KubeCredentialProviderConfig, configuration: {kind: CredentialProviderConfig}}
{kind: KubeNodeConfig, nodeIP: {validSubnets: [192.0.2.0/24, 198.51.100.0/24]}, annotations: {a: b}, taints: {a: 'b:NoSchedule'}}
{kind: KubeSpanConfig, enabled: true, mtu: 1400}
{kind: ResolverConfig, nameservers: [{address: 192.0.2.53}, {address: 192.0.2.54}], searchDomains: {domains: [example.com]}}
{kind: TimeSyncConfig, ntp: {servers: [time.example, second.example]}, bootTimeout: 1m0s}
{kind: KubeAPIServerConfig, certExtraSANs: [api.example, old.example], env: {A: b}, extraArgs: {v: '2'}, resources: {requests: {cpu: '1'}}}
{kind: KubeControllerManagerConfig, env: {A: b}, extraArgs: {v: '2'}}
{kind: KubeCoreDNSConfig, image: 'dns.example/coredns:v1'}
{kind: KubeProxyConfig, mode: ipvs}
{kind: KubeSchedulerConfig, enabled: false, extraArgs: {v: '2'}}";

/// The fields and the kinds that move together.
const MOVES: [(&str, &str); 15] = [
    (
        "machine.baseRuntimeSpecOverrides",
        "CRIBaseRuntimeSpecConfig",
    ),
    ("machine.features.imageCache", "ImageCacheConfig"),
    ("machine.features.kubePrism", "KubePrismConfig"),
    (
        "machine.features.kubernetesTalosAPIAccess",
        "KubeTalosAPIAccessConfig",
    ),
    (
        "machine.kubelet machine.nodeTaints machine.nodeLabels machine.nodeAnnotations",
        "KubeletConfig KubeCredentialProviderConfig KubeNodeConfig",
    ),
    ("machine.network.kubespan", "KubeSpanConfig"),
    (
        "machine.network.nameservers machine.network.searchDomains machine.features.hostDNS",
        "ResolverConfig",
    ),
    ("machine.time", "TimeSyncConfig"),
    (
        "cluster.apiServer",
        "KubeAPIServerConfig KubeAdmissionControlConfig KubeAuditPolicyConfig KubeAuthenticationConfig KubeAuthorizerConfig",
    ),
    ("cluster.controllerManager", "KubeControllerManagerConfig"),
    ("cluster.coreDNS", "KubeCoreDNSConfig"),
    ("cluster.discovery", "DiscoveryServiceConfig"),
    ("cluster.network", "KubeNetworkConfig KubeFlannelCNIConfig"),
    ("cluster.proxy", "KubeProxyConfig"),
    (
        "cluster.scheduler machine.controlPlane",
        "KubeSchedulerConfig",
    ),
];

/// What tells Talos' controllers the form, and what only the documents have.
const MARKERS: [&str; 7] = [
    "UseAuthenticationConfig",
    "InjectDefaultAuthorizers",
    "StartupProbesEnabled",
    "UseConfigFile",
    "K8sAPIServerConfig.ExtraVolumes.ca-roots",
    "K8sAuthenticationConfig",
    ".Name",
];

type Effective = Option<BTreeMap<String, String>>;

fn text(documents: &[Value]) -> String {
    let each: Vec<_> = documents.iter().map(Value::to_string).collect();
    each.join("\n---\n")
}

/// A control plane with those values in each form.
async fn configurations() -> [String; 2] {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let with_version = |line: &str| line.replacen('{', "{apiVersion: v1alpha1, ", 1);
    let documents: Vec<_> = DOCUMENTS.lines().skip(1).map(with_version).collect();
    let stacks = [(1, FIELDS.to_owned()), (2, documents.join("\n---\n"))];
    let stacks = stacks
        .map(|(at, patch)| json!({"config": generated["controlplane"][at], "patches": [patch]}));
    let patched: Vec<Value> = talos("patch", &stacks).await;
    [0, 1].map(|at| {
        assert_eq!(patched[at]["applied"], 1);
        patched[at]["config"].as_str().unwrap().to_owned()
    })
}

/// The `fields` and the documents of `kinds` that `config` has, or else their deletions.
fn select(config: &str, (fields, kinds): (&str, &str), deletes: bool) -> Vec<Value> {
    let mut all: Vec<_> = documents(config)
        .unwrap()
        .into_iter()
        .map(|(_, d)| d)
        .collect();
    let mut legacy = json!({});
    for field in fields.split(' ') {
        if let Some(value) = all[0].pointer(&format!("/{}", field.replace('.', "/"))) {
            let place = field
                .split('.')
                .fold(&mut legacy, |parent, key| &mut parent[key]);
            *place = if deletes {
                json!({"$patch": "delete"})
            } else {
                value.clone()
            };
        }
    }
    all.retain(|document| kinds.split(' ').any(|kind| document["kind"] == kind));
    for document in all.iter_mut().filter(|_| deletes) {
        let identity = ["apiVersion", "kind", "name"];
        document
            .as_object_mut()
            .unwrap()
            .retain(|key, _| identity.contains(&key.as_str()));
        document["$patch"] = "delete".into();
    }
    all.extend((legacy != json!({})).then_some(legacy));
    all
}

/// Each variant of `value` that lacks one member, or the last item of a list.
fn omissions(value: &Value) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    let members = value.as_object().into_iter().flatten();
    for (key, member) in
        members.filter(|(key, _)| !["apiVersion", "kind", "name", "type"].contains(&key.as_str()))
    {
        let mut nested = omissions(member);
        match member.as_array().map(Vec::as_slice) {
            Some([first @ .., _]) if !first.is_empty() => {
                nested.push(("last".to_owned(), json!(first)));
            }
            Some([plugin]) if key == "admissionControl" => {
                nested.extend(
                    omissions(plugin)
                        .into_iter()
                        .map(|(path, rest)| (path, json!([rest]))),
                );
            }
            _ => {}
        }
        for (path, rest) in nested {
            let mut changed = value.clone();
            changed[key] = rest;
            all.push((format!("{key}.{path}"), changed));
        }
        if !member.is_object() {
            let mut changed = value.clone();
            changed.as_object_mut().unwrap().remove(key);
            all.push((key.clone(), changed));
        }
    }
    all
}

fn context<'c>(patches: &'c [ParsedPatch], machine: &'c TalosMachine) -> Context<'c> {
    Context {
        seal: Some(&Unencrypted),
        ..Context::new(patches, machine)
    }
}

/// The configuration after `patch`, and why a running machine would not get it.
fn apply(config: &str, patch: &str) -> (String, String) {
    let machine: TalosMachine = serde_json::from_value(json!({
        "metadata": {"name": "cp-1"}, "status": {"talosVersion": "v1.14.1"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
    }))
    .unwrap();
    let parsed = |allow: Vec<&str>| {
        let spec = json!({"clusterRef": {"name": "demo"}, "target": {"role": "controlplane"}, "patch": patch, "allow": allow});
        [ParsedPatch::new(
            serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap(),
        )]
    };
    let held = |patches: &[ParsedPatch]| {
        let (context, wanted) = (context(patches, &machine), wanted(patches, &machine));
        let held = plan(&context, &[], &wanted, config, config, "boot")
            .unwrap()
            .held;
        held.into_iter()
            .map(|change| change.message)
            .collect::<String>()
    };
    let guards = held(&parsed(Vec::new()));
    let guards = guards
        .split("spec.allow: [")
        .skip(1)
        .filter_map(|rest| rest.split(']').next());
    let guards: Vec<_> = guards.flat_map(|list| list.split(", ")).collect();
    let patches = parsed(
        guarded_paths()
            .filter(|guard| guards.contains(guard))
            .collect(),
    );
    assert!(patches[0].entries.is_ok(), "{:?}", patches[0].entries);
    let merged = merge_all(
        &context(&patches, &machine),
        &[],
        &wanted(&patches, &machine),
        config,
    );
    (
        merged.unwrap().text.unwrap_or_else(|| config.to_owned()),
        held(&patches),
    )
}

fn lost(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Vec<String> {
    let is_lost = |(path, value): &(&String, &String)| {
        let is_zero = ["false", "0", "0s"].contains(&value.as_str()) && !after.contains_key(*path);
        after.get(*path) != Some(value) && !is_zero && !MARKERS.iter().any(|m| path.contains(m))
    };
    before
        .iter()
        .filter(is_lost)
        .map(|(path, _)| path.clone())
        .collect()
}

/// The ends of Ichor's paths for which Talos' library has another word. A switch stands for its section.
const SYNONYMS: [(&str, &str); 4] = [
    (".nameservers", "resolvers"),
    (".scheduler.disabled", "enabled"),
    (".kubePrism.enabled", "kubeprism"),
    (".kubernetesTalosAPIAccess.enabled", "talosapiaccess"),
];

/// Whether the message `held` names the setting that Talos' library reads as `lost`.
fn is_named(lost: &str, held: &str) -> bool {
    let lost = lost.to_lowercase();
    let lists = held.split("would drop ").skip(1);
    let lists = lists.filter_map(|rest| rest.split(". Set the same").next());
    lists.flat_map(|list| list.split(", ")).any(|path| {
        let synonym = SYNONYMS.iter().find(|(end, _)| path.ends_with(end));
        let last = path.rsplit('.').next().unwrap().to_lowercase();
        let word = synonym.map_or(last.as_str(), |(_, word)| word);
        lost.split('.')
            .any(|step| step == word || (word.len() > 2 && step.contains(word)))
    })
}

#[tokio::test]
async fn a_move_keeps_every_effective_value_or_names_each_loss() {
    let configurations = configurations().await;
    let mut cases = Vec::new();
    for (from, subject) in [0, 1]
        .into_iter()
        .flat_map(|from| MOVES.map(|subject| (from, subject)))
    {
        let deletions = select(&configurations[from], subject, true);
        let whole = select(&configurations[1 - from], subject, false);
        let mut variants = vec![(String::new(), whole.clone())];
        for (index, document) in whole.iter().enumerate() {
            let edits = omissions(document)
                .into_iter()
                .map(|(path, rest)| (path, vec![rest]));
            for (path, rest) in edits.chain((index > 0).then(|| ("all".to_owned(), vec![]))) {
                let rest = [&whole[..index], &rest, &whole[index + 1..]].concat();
                variants.push((format!("{} {path}", document["kind"]), rest));
            }
        }
        for (omitted, rest) in variants {
            let patch = text(&[&deletions[..], &rest].concat());
            let (result, held) = apply(&configurations[from], &patch);
            cases.push((from, subject.0, omitted, result, held));
        }
    }
    let texts = configurations
        .iter()
        .chain(cases.iter().map(|case| &case.3));
    let values: Vec<Effective> = talos(
        "effective",
        &texts.map(|text| json!(text)).collect::<Vec<_>>(),
    )
    .await;
    let (mut wrong, mut losses) = (Vec::new(), 0);
    for ((from, fields, omitted, _, held), after) in cases.iter().zip(&values[2..]) {
        let lost = after
            .as_ref()
            .map(|after| lost(values[*from].as_ref().unwrap(), after));
        losses += lost.iter().filter(|paths| !paths.is_empty()).count();
        let is_right = match &lost {
            // Talos rejects these fields beside the document that holds the cluster's ID.
            _ if (*from, *fields) == (1, "cluster.discovery") => {
                lost.is_none() || !omitted.is_empty()
            }
            _ if omitted.is_empty() => held.is_empty() && lost == Some(Vec::new()),
            Some(paths) => paths.iter().all(|path| is_named(path, held)),
            None => true,
        };
        wrong.extend((!is_right).then(|| format!("{fields} from form {from} without {omitted}: Talos loses {lost:?}, Ichor says {held:.200?}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(losses > 50, "{losses}");
}

#[tokio::test]
async fn the_examples_lose_nothing() {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let config = &generated["controlplane"][1];
    for example in [
        include_str!("../../deploy/examples/moves/api-server.yaml"),
        include_str!("../../deploy/examples/moves/kubelet.yaml"),
    ] {
        let (result, held) = apply(
            config,
            documents(example).unwrap()[0].1["spec"]["patch"]
                .as_str()
                .unwrap(),
        );
        assert!(held.is_empty() && result != *config, "{held}");
        let values: Vec<Effective> = talos("effective", &[json!(config), json!(result)]).await;
        assert_eq!(
            lost(values[0].as_ref().unwrap(), values[1].as_ref().unwrap()),
            [""; 0]
        );
    }
}

#[tokio::test]
async fn the_example_is_held_for_an_exemption_and_for_oidc_until_it_repeats_them() {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let additions = "cluster: {apiServer: {extraArgs: {oidc-client-id: a}, admissionControl: [{name: PodSecurity, configuration: {exemptions: {namespaces: [storage]}}}]}}";
    let (config, _) = apply(&generated["controlplane"][1], additions);
    let example = documents(include_str!("../../deploy/examples/moves/api-server.yaml")).unwrap();
    let example = example[0].1["spec"]["patch"].as_str().unwrap();
    let (_, held) = apply(&config, example);
    for part in ["PodSecurity.exemptions.namespaces", "oidc-client-id", "jwt"] {
        assert!(held.contains(part), "{held}");
    }
    let whole = example.replace("[kube-system]", "[kube-system, storage]");
    let whole = whole.replace(
        "  anonymous:",
        "  jwt: [{issuer: {url: 'https://id.example'}}]\n  anonymous:",
    );
    assert_eq!(apply(&config, &whole).1, "");
}

#[tokio::test]
async fn a_node_document_with_only_labels_keeps_a_control_plane_schedulable() {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let (config, _) = apply(
        &generated["controlplane"][1],
        "cluster: {allowSchedulingOnControlPlanes: true}",
    );
    let patch = |labels: &str| {
        let deletions = "machine: {nodeLabels: {$patch: delete}}\ncluster: {allowSchedulingOnControlPlanes: {$patch: delete}}";
        format!(
            "{deletions}\n---\n{{apiVersion: v1alpha1, kind: KubeNodeConfig, labels: {{node.kubernetes.io/exclude-from-external-load-balancers: ''{labels}}}}}"
        )
    };
    assert!(
        apply(&config, &patch(""))
            .1
            .contains("node-role.kubernetes.io/control-plane")
    );
    let (result, held) = apply(
        &config,
        &patch(", node-role.kubernetes.io/control-plane: ''"),
    );
    assert_eq!(held, "");
    let values: Vec<Effective> = talos("effective", &[json!(config), json!(result)]).await;
    assert_eq!(values[0], values[1]);
}
