//! The current release continues an interrupted `rotate-ca` or `defrag` of an earlier release.
//!
//! Needs ichor-agent: its workstation commands run as processes that read the journals.

use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ichor_api::names::{lease_name, parse_etcd_id};
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::shared::SharedBed;
use ichor_test_env::compatibility::fixture::{
    api, is_capturing, releases, with_placeholders, with_values,
};
use ichor_test_env::compatibility::previous;
use ichor_test_env::recovery::workstation::Workstation;
use ichor_test_env::{TestEnv, with_env};
use kube::ResourceExt as _;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::rotate_ca::{is_rotated, refuses, set_mode, update_agent};

static BED: SharedBed = SharedBed::own(ichor_test_env::options);

/// Shorter than the Lease, so that the command must resume the stored lock.
const TIMEOUT: &str = "--timeout 2m";

type Values = Vec<(String, String)>;

/// The workstation whose run is interrupted. Only a capture needs the release's program.
async fn first_workstation(env: &TestEnv, release: &str, command: &str) -> Workstation {
    let mut workstation = Workstation::of(env, &format!("{command} --yes")).await;
    if is_capturing(release) {
        workstation.program = previous::directory().join("ichor-agent");
    }
    workstation
}

async fn lock_values(env: &TestEnv) -> Values {
    let uid = env.cluster().await.uid().unwrap();
    vec![("${cluster.uid}".to_owned(), uid)]
}

/// Saves the state directory and the cluster lock. No run reads the etcd snapshots, so they are omitted.
async fn capture(env: &TestEnv, state: &Path, fixture: &Path, values: &Values) {
    fs::create_dir_all(fixture.join("state")).unwrap();
    for file in fs::read_dir(state).unwrap().map(Result::unwrap) {
        let (name, path) = (file.file_name(), file.path());
        if path.extension() != Some("snap".as_ref()) {
            let text = with_placeholders(fs::read_to_string(path).unwrap(), values);
            // Under its own name, this file would hide the fixture from Git.
            let name = name.to_str().unwrap().replace(".gitignore", "gitignore");
            fs::write(fixture.join("state").join(name), text).unwrap();
        }
    }
    let lease = api(env, "Lease").get(&lease_name(CLUSTER)).await.unwrap();
    let lock = json!({"annotations": lease.annotations(), "holderIdentity": lease.data["spec"]["holderIdentity"]});
    let text = with_placeholders(format!("{lock:#}\n"), &lock_values(env).await);
    fs::write(fixture.join("lock.json"), text).unwrap();
}

/// Creates the state directory from the fixture, and gives the cluster lock to the fixture's run.
async fn load(env: &TestEnv, fixture: &Path, state: &Path, values: &Values) {
    let read = |path: &Path, values: &Values| {
        let text = with_values(fs::read_to_string(path).unwrap(), values);
        assert!(!text.contains("${"), "{}", path.display());
        text
    };
    fs::create_dir(state).unwrap();
    for file in fs::read_dir(fixture.join("state")).unwrap() {
        let file = file.unwrap();
        let name = file.file_name().into_string().unwrap();
        let name = name.replace("gitignore", ".gitignore");
        fs::write(state.join(name), read(&file.path(), values)).unwrap();
    }
    let lock = read(&fixture.join("lock.json"), &lock_values(env).await);
    let mut lock: Value = serde_json::from_str(&lock).unwrap();
    let (leases, name, params) = (
        api(env, "Lease"),
        lease_name(CLUSTER),
        PostParams::default(),
    );
    let mut lease = leases.get(&name).await.unwrap();
    lease.metadata.annotations = serde_json::from_value(lock["annotations"].take()).unwrap();
    lease.data["spec"]["holderIdentity"] = lock["holderIdentity"].take();
    leases.replace(&name, &params, &lease).await.unwrap();
    assert!(env.lock_holder().await.is_some());
}

fn first_document(yaml: &str) -> Value {
    serde_saphyr::from_multiple::<Value>(yaml)
        .unwrap()
        .remove(0)
}

/// The keys of this run, because stored certificates would expire. They are read from files in the
/// formats of Talos, so that they do not follow a change of the journal's encoding.
fn rotation_values(state: &Path, previous_ca: &Value) -> Values {
    let [new_ca, agent, previous_agent, both] = [
        "ca.yaml",
        "ichor.talosconfig",
        "previous-ichor.talosconfig",
        "transition.talosconfig",
    ]
    .map(|name| first_document(&fs::read_to_string(state.join(name)).unwrap()));
    let admin = &both["contexts"]["new"];
    let mut values = Values::new();
    let mut add = |name: &str, value: &str| values.push((format!("${{{name}}}"), value.to_owned()));
    for (name, pair) in [
        ("previousCA", previous_ca),
        ("newCA", &new_ca),
        ("previousAdmin", &both["contexts"]["previous"]),
        ("newAdmin", admin),
        ("previousAgent", &previous_agent["contexts"][CLUSTER]),
        ("agent", &agent["contexts"][CLUSTER]),
    ] {
        let [crt, key] = ["crt", "key"].map(|field| pair[field].as_str().unwrap());
        add(&format!("{name}.crt"), crt);
        add(&format!("{name}.key"), key);
    }
    let [new, bundle] = [&new_ca["crt"], &admin["ca"]].map(|encoded| {
        let pem = BASE64_STANDARD.decode(encoded.as_str().unwrap()).unwrap();
        String::from_utf8(pem).unwrap().replace('\n', "\\n")
    });
    add("newCA.pem", &new);
    add("previousCA.pem", &bundle.replace(&new, ""));
    let trusted = &previous_agent["contexts"][CLUSTER]["ca"];
    add("previousCA.trusted", trusted.as_str().unwrap());
    add("bothCAs", admin["ca"].as_str().unwrap());
    for (index, endpoint) in admin["endpoints"].as_array().unwrap().iter().enumerate() {
        add(&format!("endpoint{index}"), endpoint.as_str().unwrap());
    }
    values
}

/// The first machine has revoked the previous CA, and the journal has every type of entry.
fn a_rotation_finishes(release: &str) {
    with_env(&BED, async |env| {
        set_mode(env, "Observe").await;
        let original = first_document(&env.machine_of(&env.voters[0]).config());
        let first = first_workstation(env, release, "rotate-ca").await;
        // The journal also stores the default nodes.
        let (path, node) = (first.path("talosconfig"), env.machine_of("cp-1").address());
        let talosconfig = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("{talosconfig}        nodes: [{node}]\n")).unwrap();
        let second = Workstation::of(env, &format!("rotate-ca {TIMEOUT}")).await;
        update_agent(env, &first, &first.succeeds("").await).await;
        first.is_killed("--finish", "rotate-after-call").await;

        let fixture = releases().join(release).join("rotate-ca");
        let [interrupted, state] = [&first, &second].map(|w| w.path("ichor-rotate-ca"));
        let values = rotation_values(&interrupted, &original["machine"]["ca"]);
        if is_capturing(release) {
            capture(env, &interrupted, &fixture, &values).await;
        }
        load(env, &fixture, &state, &values).await;

        refuses(&second, "--revert", "already begun").await;
        // The journal has the confirmation, so `--yes` is not needed.
        second.succeeds("--finish").await;
        is_rotated(env, &second).await;
        // Three passes over five machines, so no call was repeated.
        assert_eq!(env.calls_of("ApplyConfiguration").len(), 15);
    });
}

async fn member_values(env: &TestEnv, machines: [&String; 3]) -> Values {
    let mut values = Values::new();
    for (slot, name) in ["cpA", "cpB", "cpC"].into_iter().zip(machines) {
        let id = env.machine(name).await.identity().etcd_member_id.unwrap();
        let decimal = parse_etcd_id(&id).unwrap().to_string();
        values.push((format!("${{{slot}.decimalID}}"), decimal));
    }
    values
}

/// The journal has a whole run, and then a call to `cpA` without a response.
fn a_defragmentation_finishes(release: &str) {
    with_env(&BED, async |env| {
        let address = |name: &String| env.machine_of(name).address().to_string();
        let nodes = env.voters.each_ref().map(address).join(",");
        let command = format!("defrag --nodes {nodes} {TIMEOUT}");
        let first = first_workstation(env, release, &command).await;
        let second = Workstation::of(env, &command).await;
        first.succeeds("").await;
        first.is_killed("", "defrag-after-call").await;

        let fixture = releases().join(release).join("defrag");
        let [interrupted, state] = [&first, &second].map(|w| w.path("ichor-defrag"));
        let earlier = env.calls_of("EtcdDefragment");
        let [a, b, leader] = [0, 1, 2].map(|turn| &earlier[turn].node);
        if is_capturing(release) {
            let values = member_values(env, [a, b, leader]).await;
            capture(env, &interrupted, &fixture, &values).await;
        }
        // The leader takes the place of `cpA`, because only the journal can give it the first turn.
        let values = member_values(env, [leader, a, b]).await;
        load(env, &fixture, &state, &values).await;

        second.succeeds("--yes").await;
        let calls = env.calls_of("EtcdDefragment").split_off(earlier.len());
        let mut turns: Vec<_> = calls.into_iter().map(|call| call.node).collect();
        assert_eq!(turns[0], *leader);
        turns.sort();
        assert_eq!(turns, env.voters);
        assert_eq!(env.lock_holder().await, None);
    });
}

#[test]
fn a_rotation_of_7cbdc2b2_finishes() {
    a_rotation_finishes("7cbdc2b2");
}

#[test]
fn a_defragmentation_of_7cbdc2b2_finishes() {
    a_defragmentation_finishes("7cbdc2b2");
}

#[test]
fn a_rotation_of_3baa22cc_finishes() {
    a_rotation_finishes("3baa22cc");
}

#[test]
fn a_defragmentation_of_3baa22cc_finishes() {
    a_defragmentation_finishes("3baa22cc");
}
