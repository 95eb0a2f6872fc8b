//! Loads and captures the objects in `tests/releases`. Its README describes the format.

use std::fs;
use std::path::{Path, PathBuf};

use ichor_api::{TalosOperation, names};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{
    ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use crate::compatibility::previous::RELEASE;
use crate::{SOON, TestEnv};

pub fn releases() -> PathBuf {
    ichor_bed::assets::workspace_root().join("tests/releases")
}

/// Whether the tests write the files of `release` before they load them.
pub fn is_capturing(release: &str) -> bool {
    release == RELEASE && std::env::var_os("ICHOR_CAPTURE").is_some()
}

pub fn with_values(text: String, values: &[(String, String)]) -> String {
    values.iter().fold(text, |text, (placeholder, value)| {
        text.replace(placeholder, value)
    })
}

pub fn with_placeholders(text: String, values: &[(String, String)]) -> String {
    // One value can be a prefix of another.
    let mut values = values.to_vec();
    values.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
    values.iter().fold(text, |text, (placeholder, value)| {
        text.replace(value, placeholder)
    })
}

/// Reads a file of a release. `own` is the same file of this run, for the capture.
pub fn load_file(release: &str, name: &str, own: &Path, values: &[(String, String)]) -> Vec<u8> {
    let path = releases().join(release).join(name);
    let convert =
        |from: &Path, text: fn(String, &[(String, String)]) -> String| match String::from_utf8(
            fs::read(from).unwrap(),
        ) {
            Ok(content) if !content.contains('\0') => text(content, values).into_bytes(),
            _ => fs::read(from).unwrap(),
        };
    if is_capturing(release) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, convert(own, with_placeholders)).unwrap();
    }
    convert(&path, with_values)
}

/// Reads a fixture. Its timestamps become the current time, so that no request has expired.
pub fn read(path: &Path, values: &[(String, String)]) -> Vec<Value> {
    let now = Timestamp::now();
    let text = fs::read_to_string(path)
        .unwrap()
        .replace("${NOW}", &format!("{now:.0}"))
        .replace("${NOW_MICROS}", &format!("{now:.6}"));
    let file: Value = serde_json::from_str(&with_values(text, values)).unwrap();
    file.pointer("/cluster/objects")
        .unwrap_or(&file)
        .as_array()
        .unwrap()
        .clone()
}

pub fn api(env: &TestEnv, kind: &str) -> Api<DynamicObject> {
    let (group, version, namespace) = match kind {
        "Lease" => ("coordination.k8s.io", "v1", NAMESPACE),
        "Secret" => ("", "v1", names::AGENT_NAMESPACE),
        _ => (names::GROUP, names::VERSION, NAMESPACE),
    };
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    Api::namespaced_with(env.admin.clone(), namespace, &resource)
}

/// The value of each placeholder on this bed.
pub async fn values(env: &TestEnv) -> Vec<(String, String)> {
    let lease = api(env, "Lease")
        .get_opt(&names::lease_name(CLUSTER))
        .await
        .unwrap();
    let mut all = vec![
        ("cluster.uid".to_owned(), env.cluster().await.uid()),
        ("lease.uid".to_owned(), lease.and_then(|lease| lease.uid())),
    ];
    let operations: Api<TalosOperation> = Api::namespaced(env.admin.clone(), NAMESPACE);
    if let [only] = &operations.list(&ListParams::default()).await.unwrap().items[..] {
        let generated = only
            .metadata
            .generate_name
            .as_ref()
            .map(|_| only.name_any());
        all.extend([
            ("operation.uid".to_owned(), only.uid()),
            ("operation.name".to_owned(), generated),
        ]);
    }
    let [a, b, c] = env.voters.each_ref().map(String::as_str);
    let machines = [
        ("cpA", a),
        ("cpB", b),
        ("cpC", c),
        ("spare", env.spare.as_str()),
        ("worker", "worker-1"),
    ];
    for (slot, name) in machines {
        let machine = env.machine(name).await;
        let identity = machine.identity();
        let intent = machine
            .status
            .as_ref()
            .and_then(|status| status.intent.clone());
        let boot = intent.and_then(|intent| intent.boot_id);
        let boot = boot.unwrap_or_else(|| env.machine_of(name).now().boot_id);
        let cursor = machine
            .installation()
            .map(|record| record.log_cursor.clone());
        let cursor = cursor.filter(|cursor| !cursor.is_empty());
        let fields = [
            ("name", Some(name.to_owned())),
            ("uid", machine.uid()),
            ("address", Some(machine.spec.address)),
            ("bootID", Some(boot)),
            ("logCursor", cursor),
            ("hardwareUUID", identity.hardware_uuid),
            ("nodeID", identity.node_id),
            ("nodeUID", identity.node_uid),
            ("memberID", identity.etcd_member_id),
        ];
        all.extend(fields.map(|(field, value)| (format!("{slot}.{field}"), value)));
    }
    all.into_iter()
        .filter_map(|(name, value)| Some((format!("${{{name}}}"), value?)))
        .collect()
}

/// Stops the agent and replaces `objects`, given by kind and name, with those of the fixture.
pub async fn load(env: &TestEnv, release: &str, scenario: &str, objects: &[(&str, &str)]) {
    env.bed.agents().unwrap().kill(None).await.unwrap();
    // These releases had neither field. The fixture may replace the TalosCluster too.
    let status = json!({"status": {"formatVersion": null, "upgrade": {"rulesVersion": null}}});
    api(env, "TalosCluster")
        .patch_status(CLUSTER, &PatchParams::default(), &Patch::Merge(status))
        .await
        .unwrap();
    let values = values(env).await;
    let path = releases().join(release).join(format!("{scenario}.json"));
    let fixture = read(&path, &values);
    assert_eq!(fixture.len(), objects.len());
    for (old, (kind, name)) in fixture.iter().zip(objects) {
        assert!(
            !old.to_string().contains("${"),
            "unknown placeholder in {old}"
        );
        assert_eq!(
            (&old["kind"], &old["metadata"]["name"]),
            (&json!(kind), &json!(name))
        );
        // The API server takes a moment to use a CRD that the test has changed.
        let store = async || store(&api(env, kind), old).await.map_err(|e| e.to_string());
        let stored = env.wait("the fixture to be stored", store).await;
        assert_eq!(stored.data["status"], old["status"]);
    }
}

/// Only the metadata that the API server owns is kept from the existing object.
pub async fn store(api: &Api<DynamicObject>, old: &Value) -> kube::Result<DynamicObject> {
    let old: DynamicObject = serde_json::from_value(old.clone()).unwrap();
    let (name, params) = (old.name_any(), PostParams::default());
    let mut object = api.get(&name).await?;
    object.metadata.annotations = old.metadata.annotations;
    object.metadata.finalizers = old.metadata.finalizers;
    object.data = old.data;
    let stored = api.replace(&name, &params, &object).await?;
    if object.data["status"].is_null() {
        return Ok(stored);
    }
    object.metadata = stored.metadata;
    api.replace_status(&name, &params, &object).await
}

/// Starts the current agent in a new pod, as an upgrade does.
pub async fn upgrade(env: &TestEnv) {
    let agents = env.bed.agents().unwrap();
    agents.kill(None).await.unwrap();
    // The new agent need not wait for the election Lease to expire. The cluster lock stays held.
    let leases: Api<Lease> = Api::namespaced(env.admin.clone(), names::AGENT_NAMESPACE);
    let released = Patch::Merge(json!({"spec": {"holderIdentity": null}}));
    leases
        .patch("ichor-agent", &PatchParams::default(), &released)
        .await
        .unwrap();

    agents.start_new_pods(None, SOON).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}
