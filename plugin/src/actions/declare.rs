//! Builds the objects that declare a running cluster, for `init` and `config import`.

use ichor_api::cluster::Mode;
use ichor_api::{MachineRole, TalosCluster, TalosMachine, names};
use ichor_diagnosis::{Given, advice};
use ichor_rules::roles::needed_for;
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use crate::client::resources::{name_of, namespace_of, node_of};
use crate::ui::error::Error;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const ACCESS: &str = include_str!("../../../deploy/components/credentials/role.yaml");

/// The current state of the cluster.
#[derive(Debug, Default)]
pub struct Found {
    /// Every Node.
    pub nodes: Vec<Node>,
    /// The TalosClusters of all namespaces.
    pub clusters: Vec<TalosCluster>,
    /// The TalosMachines of all namespaces.
    pub machines: Vec<TalosMachine>,
    /// Whether Talos generates talosconfigs for workloads in the cluster.
    pub talos_access: bool,
    /// Whether the Secret with the talosconfig of the existing TalosCluster is known to be missing.
    pub lacks_credentials: bool,
    /// The mode of a new TalosCluster.
    pub mode: Mode,
    /// The connection flags for suggested commands.
    pub given: Given,
}

impl Found {
    /// The TalosCluster of this Kubernetes cluster.
    pub fn cluster(&self) -> Option<&TalosCluster> {
        self.clusters.iter().find(|cluster| cluster.is_local())
    }
}

/// The objects that `init` generates.
#[derive(Debug, Default)]
pub struct Declared {
    /// The objects, in the order in which they can be created.
    pub objects: Vec<Value>,
    /// Addresses of the control planes.
    pub control_planes: Vec<String>,
    /// The objects that already exist.
    pub there: Vec<String>,
    /// The remaining manual steps.
    pub notes: Vec<String>,
}

/// Generates a Namespace, and the RBAC objects that give the agent access to it.
pub fn namespace(name: &str) -> Declared {
    let labels = json!({names::GUARD_LABEL: "true"});
    let metadata = json!({"name": name, "labels": labels});
    let mut objects = vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})];
    for mut object in serde_saphyr::from_multiple::<Value>(ACCESS).unwrap_or_default() {
        object["metadata"]["namespace"] = json!(name);
        objects.push(object);
    }
    Declared {
        objects,
        ..Declared::default()
    }
}

/// Generates a TalosCluster for this Kubernetes cluster and a TalosMachine for each Node, unless
/// they exist. `at` and `name` are the namespace and cluster name that the user requested.
pub fn declare(found: &Found, at: Option<&str>, name: Option<&str>) -> Result<Declared, Error> {
    let existing = found.cluster();
    if let Some(cluster) = existing.filter(|c| found.mode == Mode::Observe && !c.is_observed()) {
        let name = name_of(&cluster.metadata);
        let observe = Command::new("kubectl patch tcl")
            .arg(name)
            .merge_patch(&json!({"spec": {"mode": Mode::Observe}}));
        return Err(Error::failed(format!(
            "TalosCluster {name} already exists in Manage mode, and init changes no existing object"
        ))
        .note(format!(
            "To switch it to Observe mode:\n  {observe}{}",
            found.given.named(namespace_of(&cluster.metadata))
        )));
    }
    let there = existing.map(|c| (namespace_of(&c.metadata), name_of(&c.metadata)));
    if let Some((namespace, cluster)) = there
        && (at.is_some_and(|at| at != namespace) || name.is_some_and(|name| name != cluster))
    {
        return Err(Error::failed(format!(
                "TalosCluster {cluster} in namespace {namespace} already manages this Kubernetes cluster"
            )).note(format!(
                "To generate the missing TalosMachines:\n  kubectl ichor init{}",
                found.given.named(namespace)
            )));
    }
    let (at, cluster) = there.unwrap_or((
        at.unwrap_or(names::CLUSTERS_NAMESPACE),
        name.unwrap_or("main"),
    ));
    let mut declared = namespace(at);
    let mut control_planes = Vec::new();
    let mut machines = Vec::new();
    for node in &found.nodes {
        let name = name_of(&node.metadata);
        let info = node.status.as_ref().and_then(|s| s.node_info.as_ref());
        let mut skip = |cause: &str| {
            let note = format!("Node {name} was skipped because {cause}");
            declared.notes.push(note);
        };
        if !info.is_some_and(|info| info.os_image.starts_with("Talos")) {
            skip("it does not run Talos.");
            continue;
        }
        let hardware = info.map(|info| info.system_uuid.to_lowercase());
        let statuses = found.clusters.iter().filter_map(|c| c.status.as_ref());
        let mut not_wiped = statuses.flat_map(|status| &status.not_wiped);
        if not_wiped.any(|entry| Some(entry.hardware_uuid.to_lowercase()) == hardware) {
            skip(&format!(
                "it was removed earlier without being wiped. For next steps:\n  kubectl ichor why{}",
                found.given.named(at)
            ));
            continue;
        }
        let Some(address) = internal_address(node) else {
            skip("it has no InternalIP. Add it with kubectl ichor add.");
            continue;
        };

        let mut labels = node.metadata.labels.iter().flatten();
        let role = if labels.any(|(key, _)| key == CONTROL_PLANE) {
            control_planes.push(address);
            MachineRole::ControlPlane
        } else {
            MachineRole::Worker
        };
        let of_node = |machine: &&TalosMachine| {
            namespace_of(&machine.metadata) == at
                && (name_of(&machine.metadata) == name
                    || node_of(machine).as_deref() == Some(name)
                    || machine.spec.address == address)
        };
        if let Some(machine) = found.machines.iter().find(of_node) {
            let name = name_of(&machine.metadata);
            declared.there.push(format!("TalosMachine {name}"));
            continue;
        }
        let spec = machine_spec(cluster, role, address);
        machines.push(placed(object("TalosMachine", name, &spec), at));
    }
    if control_planes.is_empty() {
        return Err(Error::failed(format!("no Node that runs Talos has the label {CONTROL_PLANE}")).note(format!("Check that the current context points to a Talos cluster:\n  kubectl get nodes -o wide{}", found.given.flags())));
    }
    if let Some(existing) = existing {
        declared.there.push(format!("TalosCluster {cluster}"));
        if found.lacks_credentials {
            let secret = &existing.spec.talos.credentials_secret_ref.name;
            add_credentials(&mut declared, found, [at, secret], &control_planes);
        }
    } else {
        let secret = talosconfig(cluster);
        add_credentials(&mut declared, found, [at, &secret], &control_planes);
        let spec = cluster_spec(cluster, control_planes.len(), found.mode);
        let object = placed(object("TalosCluster", cluster, &spec), at);
        declared.objects.push(object);
    }
    declared.control_planes = control_planes.into_iter().map(str::to_owned).collect();
    declared.objects.extend(machines);
    Ok(declared)
}

/// The Node's first InternalIP.
pub fn internal_address(node: &Node) -> Option<&str> {
    let mut addresses = node.status.as_ref()?.addresses.iter().flatten();
    Some(&addresses.find(|a| a.type_ == "InternalIP")?.address)
}

/// Adds a Talos ServiceAccount that fills `secret`, or else the commands that create the Secret.
fn add_credentials(
    declared: &mut Declared,
    found: &Found,
    [at, secret]: [&str; 2],
    control_planes: &[&str],
) {
    let roles = needed_for(found.mode);
    if found.talos_access {
        let mut account = object("ServiceAccount", secret, &json!({"roles": roles}));
        account["apiVersion"] = json!("talos.dev/v1alpha1");
        declared.objects.push(placed(account, at));
        declared.notes.push(format!(
            "Talos issues the agent's talosconfig if its machine configuration allows {} in namespace {at}. If it does not, kubectl ichor doctor prints the fix.",
            roles.join(" and ")
        ));
    } else {
        let flags = found.given.flags();
        let commands = advice::new_talosconfig(found.mode, at, secret, control_planes, &flags);
        declared.notes.push(format!(
            "The agent needs a talosconfig. A Talos ServiceAccount renews its own (docs/install.md). Otherwise, after these objects are applied, create one that lasts five years:\n  {}",
            commands.join("\n  ")
        ));
    }
}

fn talosconfig(cluster: &str) -> String {
    format!("{cluster}-talosconfig")
}

/// The spec of a new TalosCluster.
pub fn cluster_spec(name: &str, control_planes: usize, mode: Mode) -> Value {
    // The count must be 1, 3 or 5.
    let count = match control_planes {
        1 => 1,
        2..=4 => 3,
        _ => 5,
    };
    let mut spec = json!({
        "controlPlane": {"count": count},
        "talos": {"credentialsSecretRef": {"name": talosconfig(name)}},
        "rollout": {"moveVirtualIP": true},
    });
    if mode == Mode::Observe {
        spec["mode"] = json!(mode);
    }
    spec
}

/// The spec of a running machine. Nothing is sent to the machine, so it is already approved.
pub fn machine_spec(cluster: &str, role: MachineRole, address: &str) -> Value {
    json!({"clusterRef": {"name": cluster}, "role": role, "approved": true, "address": address})
}

/// An object of Ichor's API, without a namespace.
pub fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": kind,
        "metadata": {"name": name},
        "spec": spec,
    })
}

fn placed(mut object: Value, namespace: &str) -> Value {
    object["metadata"]["namespace"] = json!(namespace);
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, control_plane};

    fn node(name: &str, address: &str, control_plane: bool) -> Node {
        let labels = if control_plane {
            json!({CONTROL_PLANE: ""})
        } else {
            json!({})
        };
        let addresses = json!([{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}]);
        let node = json!({"metadata": {"name": name, "labels": labels}, "status": {"addresses": addresses, "nodeInfo": {"osImage": "Talos (v1.14.1)"}}});
        serde_json::from_value(node).unwrap()
    }

    fn nodes(control_planes: usize) -> Found {
        let mut other = node("virtual", "192.0.2.99", false);
        let info = other.status.as_mut().unwrap().node_info.as_mut();
        info.unwrap().os_image = "Debian".into();
        let nodes = (1..=control_planes)
            .map(|n| node(&format!("cp-{n}"), &format!("192.0.2.{n}"), true))
            .chain([node("worker-1", "fd00::7", false), other]);
        Found {
            nodes: nodes.collect(),
            ..Found::default()
        }
    }

    #[test]
    fn cluster_without_talos_access_gets_commands_to_create_the_secret() {
        let declared = declare(&nodes(3), None, Some("prod")).unwrap();
        let titles = declared.objects.iter().map(|object| {
            let text = |path| object.pointer(path).and_then(Value::as_str).unwrap_or("-");
            let place = text("/metadata/namespace");
            format!("{place} {} {}", text("/kind"), text("/metadata/name"))
        });
        assert_eq!(
            titles.collect::<Vec<_>>(),
            [
                "- Namespace ichor-clusters",
                "ichor-clusters Role ichor-agent-clusters",
                "ichor-clusters RoleBinding ichor-agent-clusters",
                "ichor-clusters TalosCluster prod",
                "ichor-clusters TalosMachine cp-1",
                "ichor-clusters TalosMachine cp-2",
                "ichor-clusters TalosMachine cp-3",
                "ichor-clusters TalosMachine worker-1",
            ]
        );
        assert_eq!(
            declared.objects[7]["spec"],
            json!({"clusterRef": {"name": "prod"}, "role": "worker", "approved": true, "address": "fd00::7"})
        );
        let notes = declared.notes.join("\n");
        for part in [
            "Node virtual",
            "\n  talosctl -n 192.0.2.1 config new",
            "\n  kubectl create secret generic prod-talosconfig -n ichor-clusters",
            "\n  kubectl label secret prod-talosconfig -n ichor-clusters",
        ] {
            assert!(notes.contains(part), "{part}: {notes}");
        }
    }

    #[test]
    fn talos_service_account_replaces_the_secret_when_available() {
        let found = Found {
            talos_access: true,
            ..nodes(1)
        };
        let declared = declare(&found, Some("shop"), None).unwrap();
        let account = &declared.objects[3];
        assert_eq!(account["apiVersion"], "talos.dev/v1alpha1");
        assert_eq!(account["metadata"]["name"], "main-talosconfig");
        let notes = declared.notes.join("\n");
        assert!(
            notes.contains("os:admin") && notes.contains("shop"),
            "{notes}"
        );
        assert!(!notes.contains("secret"), "{notes}");
    }

    #[test]
    fn observe_mode_asks_for_no_admin_role_and_changes_no_existing_cluster() {
        for talos_access in [false, true] {
            let mut found = Found {
                mode: Mode::Observe,
                talos_access,
                ..nodes(1)
            };
            let declared = declare(&found, None, None).unwrap();
            let text = format!("{} {:?}", json!(declared.objects), declared.notes);
            for part in [r#""mode":"Observe""#, "os:reader", "os:etcd:backup"] {
                assert!(text.contains(part), "{part}: {text}");
            }
            assert!(!text.contains("os:admin"), "{text}");
            found.clusters.push(cluster(&["cp-1"]));
            let refused = declare(&found, None, None).unwrap_err().text("");
            assert!(refused.contains("kubectl patch tcl demo"), "{refused}");
        }
    }

    #[test]
    fn declared_count_rounds_up_to_odd_and_is_at_most_five() {
        let count = |n| {
            let objects = declare(&nodes(n), None, None).unwrap().objects;
            let cluster = objects.iter().find(|o| o["kind"] == "TalosCluster");
            cluster.unwrap()["spec"]["controlPlane"]["count"].clone()
        };
        assert_eq!([1, 2, 3, 4, 5, 6].map(count), [1, 3, 3, 3, 5, 5]);
        assert!(declare(&nodes(0), None, None).is_err());
    }

    #[test]
    fn existing_cluster_and_machines_are_not_generated_again() {
        // `cp-1` matches by name, and `other-2` by address.
        let mut other = control_plane("other-2");
        other.spec.address = "192.0.2.2".into();
        let found = Found {
            clusters: vec![cluster(&["cp-1"])],
            machines: vec![control_plane("cp-1"), other],
            ..nodes(3)
        };
        let declared = declare(&found, None, None).unwrap();
        assert_eq!(declared.objects[0]["metadata"]["name"], "default");
        assert_eq!(
            declared.there,
            [
                "TalosMachine cp-1",
                "TalosMachine other-2",
                "TalosCluster demo"
            ]
        );
        let names = declared.objects[3..].iter().map(|o| &o["metadata"]["name"]);
        assert_eq!(names.collect::<Vec<_>>(), ["cp-3", "worker-1"]);
        assert_eq!(declared.notes.len(), 1, "{:?}", declared.notes);
        for (at, name) in [(Some("shop"), None), (None, Some("prod"))] {
            let refused = declare(&found, at, name).unwrap_err().text("");
            assert!(
                refused.contains("kubectl ichor init -n default"),
                "{refused}"
            );
        }
        let elsewhere = json!({"credentialsSecretRef": {"name": "kubeconfig"}});
        let mut found = found;
        found.clusters[0].spec.kubernetes = Some(serde_json::from_value(elsewhere).unwrap());
        assert_eq!(
            declare(&found, None, None).unwrap().objects[0]["metadata"]["name"],
            "ichor-clusters"
        );
    }
}
