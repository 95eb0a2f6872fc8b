//! Tests the rollout and removal of TalosConfigPatches.

use ichor_agent::failpoint::POINTS;
use ichor_api::common::find_condition;
use ichor_api::conditions::LEGACY_RULES;
use ichor_api::config_patch::PatchedMachine;
use ichor_api::machine::EntryState;
use ichor_api::{TalosConfigPatch, names};
use ichor_talos::ApplyMode;
use ichor_tests::bed::BedOptions;
use ichor_tests::bed::objects::NAMESPACE;
use ichor_tests::secrets::MARK;
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::Call;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::common;
use crate::common::patches::{apply, delete, patch, patches, until, until_unpatched};
use crate::common::{Stage, denied, on_stage};

mod files;
mod ownership;
mod risks;

static BED: SharedBed = SharedBed::new(options);

fn options() -> BedOptions {
    let mut options = common::options();
    let args = ["--configuration-settle=1s", "--configuration-trial=10s"];
    options.agent_args.extend(args.map(str::to_owned));
    options
}

async fn create(stage: &Stage, patch: &TalosConfigPatch) {
    create_after(stage, patch, "1s").await;
}

/// Creates the patch after setting `settle`, which is also how long the first machine is observed.
async fn create_after(stage: &Stage, patch: &TalosConfigPatch, settle: &str) {
    let settle = json!({"spec": {"configuration": {"settle": settle}}});
    stage.patch_cluster(settle).await;
    let created = patches(stage).create(&PostParams::default(), patch).await;
    created.unwrap();
}

async fn has_failed_trial(stage: &Stage, name: &str) -> bool {
    let entries = stage.machine(name).await.status.unwrap().configuration;
    entries.iter().any(|own| own.state == EntryState::Failed)
}

/// Waits until each machine has its configuration from `before` again.
async fn until_as_before(stage: &Stage, names: &[&str], before: &[String]) {
    stage
        .wait("all to be as before", async || {
            for (name, before) in names.iter().zip(before) {
                let now = stage.machine_of(name).config();
                if now != *before {
                    return Err(now);
                }
            }
            Ok(())
        })
        .await;
}

#[test]
fn sysctl_is_applied_to_every_worker_and_removed_with_its_patch() {
    on_stage(&BED, async |stage| {
        let workers = ["worker-1", "worker-2"];
        let before = workers.map(|name| stage.machine_of(name).config());
        let boots = workers.map(|name| stage.machine_of(name).now().boot_id);
        let text = "machine:\n  sysctls:\n    net.core.somaxconn: \"4096\"\n";
        create(stage, &patch("somaxconn", "worker", text)).await;
        let message = until(stage, "somaxconn", "Applied").await;
        assert!(message.contains("2 machines"), "{message}");
        for name in workers {
            let now = stage.machine_of(name).active_config();
            assert!(now.contains("somaxconn: \"4096\""), "{now}");
        }
        assert_eq!(
            workers.map(|name| stage.machine_of(name).now().boot_id),
            boots
        );
        let given = |stage: &Stage| stage.calls_of("ApplyConfiguration").len();
        assert_eq!(given(stage), 2);

        delete(stage, "somaxconn").await;
        until_as_before(stage, &workers, &before).await;
        assert_eq!(given(stage), 4);
        stage.until_unlocked().await;
    });
}

/// The ApplyConfiguration calls in try mode.
fn trials(stage: &Stage) -> Vec<Call> {
    let mut all = stage.calls_of("ApplyConfiguration");
    all.retain(|call| call.request["mode"] == "TRY");
    all
}

/// A configuration document for use in a patch.
fn document(kind: &str, rest: &str) -> String {
    format!("apiVersion: v1alpha1\nkind: {kind}\n{rest}\n")
}

#[test]
#[ignore = "make proof: needs admission and RBAC"]
fn a_protected_field_and_a_patch_by_an_editor_are_denied() {
    on_stage(&BED, async |stage| {
        let refused = patches(stage)
            .create(
                &PostParams::default(),
                &patch("token", "worker", "machine: {token: hunter2}"),
            )
            .await;
        let refused = denied(refused);
        assert!(
            refused.contains("machine.token") && !refused.contains("hunter2"),
            "{refused}"
        );
        let editor: Api<TalosConfigPatch> =
            Api::namespaced(stage.bed.client("editor").await.unwrap(), NAMESPACE);
        let refused = denied(
            editor
                .create(&PostParams::default(), &patch("mine", "worker", SYSCTL))
                .await,
        );
        assert!(refused.contains("talosconfigpatches"), "{refused}");
    });
}

#[test]
fn patch_that_breaks_the_first_machine_stops_and_is_reverted() {
    on_stage(&BED, async |stage| {
        let workers = ["worker-1", "worker-2"];
        let before = workers.map(|name| stage.machine_of(name).config());
        let text = "machine: {sysctls: {vm.overcommit_memory: \"2\"}}";
        create_after(stage, &patch("breaks", "worker", text), "5s").await;
        let given = async || match stage.calls_of("ApplyConfiguration").first() {
            Some(call) => Ok(call.node.clone()),
            None => Err("nobody".to_owned()),
        };
        let first = stage.wait("the first to have it", given).await;
        stage.machine_of(&first).cut();
        let api = patches(stage);
        stage
            .wait("the second to wait for it", async || {
                let status = api.get("breaks").await.map_err(|e| e.to_string())?.status;
                let machines = status.unwrap_or_default().machines;
                let waits = |m: &PatchedMachine| {
                    m.name != first && m.reason == "Waiting" && m.message.contains(&first)
                };
                let waits = machines.iter().any(waits);
                waits.then_some(()).ok_or(format!("{machines:?}"))
            })
            .await;
        delete(stage, "breaks").await;
        stage.machine_of(&first).heal();
        until_as_before(stage, &workers, &before).await;
        let given = stage.calls_of("ApplyConfiguration");
        assert!(given.iter().all(|call| call.node == first), "{given:?}");
        stage.until_unlocked().await;
    });
}

#[test]
fn secret_patch_reaches_the_machines_without_leaking() {
    on_stage(&BED, async |stage| {
        let workers = ["worker-1", "worker-2"];
        let before = workers.map(|name| stage.machine_of(name).config());
        let secrets: Api<Secret> = Api::namespaced(stage.admin.clone(), NAMESPACE);
        let service = |key: &str| {
            let service = format!("name: tailscale\nenvironment: [TS_AUTHKEY={MARK}-{key}]");
            json!({
                "apiVersion": "v1", "kind": "Secret",
                "metadata": {"name": "tailscale", "labels": {names::CREDENTIALS: "configuration"}},
                "stringData": {"patch": document("ExtensionServiceConfig", &service)},
            })
        };
        let write = async |key: &str| {
            let params = PatchParams::apply("test").force();
            let secret = Patch::Apply(service(key));
            secrets.patch("tailscale", &params, &secret).await.unwrap();
        };
        let until_they_have = async |key: &str| {
            let key = format!("{MARK}-{key}");
            let all = async || {
                let has = |name: &&str| stage.machine_of(name).config().contains(&key);
                let has = workers.iter().filter(|name| has(name)).count();
                (has == 2).then_some(()).ok_or(format!("{has} have it"))
            };
            stage.wait("both to have it", all).await;
        };
        let mut from = patch("tailscale", "worker", "");
        let source = json!({"secretKeyRef": {"name": "tailscale", "key": "patch"}});
        from.spec.patch_from = serde_json::from_value(source).unwrap();
        create(stage, &from).await;
        let why = until(stage, "tailscale", "Unusable").await;
        assert!(
            why.contains("tailscale") && why.contains(names::CREDENTIALS),
            "{why}"
        );
        write("first").await;
        until(stage, "tailscale", "Applied").await;
        until_they_have("first").await;
        write("second").await;
        until_they_have("second").await;
        until(stage, "tailscale", "Applied").await;

        let worker = stage.machine_of("worker-1");
        let theirs = worker.config().replace("second", "third");
        worker.reconfigure(theirs, ApplyMode::Now);
        until(stage, "tailscale", "Conflict").await;
        let seen = stage.kubectl(&["ichor", "config", "diff"]).await;
        assert!(
            seen.stdout.contains("tailscale") && !seen.stdout.contains(MARK),
            "{seen:?}"
        );
        let ran = stage
            .kubectl(&["ichor", "config", "apply", "worker-1"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        until_they_have("second").await;
        until(stage, "tailscale", "Applied").await;

        let record = stage.machine("worker-1").await.status.unwrap();
        let record: Value = serde_json::from_str(&record.configuration[0].value).unwrap();
        let sealed = record["sealed"].as_str().unwrap().to_owned();
        delete(stage, "tailscale").await;
        until_as_before(stage, &workers, &before).await;
        let deleted = secrets.delete("tailscale", &DeleteParams::default()).await;
        deleted.unwrap();
        // The agent must not decrypt a value that it encrypted for another machine.
        let copied = format!(
            "{}---\n{}",
            before[0],
            document(
                "ExtensionServiceConfig",
                &format!("name: x\nenvironment: ['{{\"sealed\":\"{sealed}\"}}']")
            )
        );
        worker.reconfigure(copied.clone(), ApplyMode::Now);
        create(
            stage,
            &patch("any", "worker", "machine: {sysctls: {a.b: \"1\"}}"),
        )
        .await;
        until(stage, "any", "Applied").await;
        assert!(worker.config().contains(&sealed) && !worker.config().contains(MARK));
        delete(stage, "any").await;
        until_as_before(stage, &workers, &[copied, before[1].clone()]).await;
        worker.reconfigure(before[0].clone(), ApplyMode::Now);
        stage.until_unlocked().await;
    });
}

const SYSCTL: &str = "machine: {sysctls: {vm.swappiness: \"10\"}}";

#[test]
fn a_concurrent_write_survives_a_crash_of_the_agent() {
    on_stage(&BED, async |stage| {
        until_unpatched(stage).await;
        let (worker, agents) = (stage.machine_of("worker-1"), stage.bed.agents().unwrap());
        let before = worker.config();
        agents
            .failpoint("configure-after-record", None)
            .await
            .unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        let theirs = format!("{before}# {MARK}-theirs\n");
        worker.write_before_next_apply(theirs);
        let mut ours = patch("swap", "worker", SYSCTL);
        (ours.spec.target.role, ours.spec.target.machines) =
            (None, Some(vec!["worker-1".to_owned()]));
        create(stage, &ours).await;
        stage.until_stopped("configure-after-record").await;
        let status = stage.machine("worker-1").await.status.unwrap();
        assert!(status.overwritten_configuration.is_some());
        assert!(!format!("{status:?}").contains(MARK) && !worker.config().contains(MARK));

        agents.start_again(None).await.unwrap();
        until(stage, "swap", "Applied").await;
        assert!(worker.config().contains(MARK) && worker.config().contains("swappiness"));
        let status = stage.machine("worker-1").await.status.unwrap();
        assert_eq!(status.overwritten_configuration, None);
        delete(stage, "swap").await;
        until_unpatched(stage).await;
        worker.reconfigure(before, ApplyMode::Now);
    });
}

#[test]
fn a_patch_that_an_earlier_release_declined_is_dormant_until_it_is_edited() {
    on_stage(&BED, async |stage| {
        create_after(stage, &patch("old", "worker", SYSCTL), "1h").await;
        let agents = stage.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        let status = Patch::Merge(json!({"status": {"observedGeneration": 1, "conditions": [{
            "type": "Ready", "status": "False", "reason": "NotActedOn", "message": "",
            "observedGeneration": 1, "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]}}));
        patches(stage)
            .patch_status("old", &PatchParams::default(), &status)
            .await
            .unwrap();
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        create(
            stage,
            &patch("new", "worker", "machine: {sysctls: {a.b: c}}"),
        )
        .await;
        until(stage, "new", "Applied").await;
        assert!(!stage.machine_of("worker-1").config().contains("swappiness"));
        let message = until(stage, "old", "NotActedOn").await;
        assert!(
            message.contains("kubectl edit talosconfigpatch old"),
            "{message}"
        );

        apply(
            stage,
            &patch("old", "worker", &format!("{SYSCTL} # reviewed")),
        )
        .await;
        until(stage, "old", "Applied").await;
        delete(stage, "old").await;
        delete(stage, "new").await;
        until_unpatched(stage).await;
    });
}

/// Two documents with one name, of which b68d1e0 read only the last.
fn repeated_mirror() -> String {
    let mirror = |host| {
        let fields = format!("name: a.example\nendpoints: [{{url: 'https://{host}'}}]");
        document("RegistryMirrorConfig", &fields)
    };
    ["first.example", "last.example"]
        .map(mirror)
        .join("\n---\n")
}

/// Creates `patch` with the status that b68d1e0 wrote, and leaves the agent stopped.
async fn create_as_earlier_release(stage: &Stage, patch: &TalosConfigPatch) {
    create_after(stage, patch, "1h").await;
    stage.bed.agents().unwrap().kill(None).await.unwrap();
    let status = Patch::Merge(json!({"status": {"conditions": [{
        "type": "Ready", "status": "False", "reason": "Pending", "message": "",
        "observedGeneration": 1, "lastTransitionTime": "2026-01-01T00:00:00Z",
    }]}}));
    let name = patch.metadata.name.as_deref().unwrap();
    patches(stage)
        .patch_status(name, &PatchParams::default(), &status)
        .await
        .unwrap();
}

#[test]
fn a_document_that_an_earlier_release_ignored_stays_ignored_until_the_patch_is_edited() {
    on_stage(&BED, async |stage| {
        let (text, agents) = (repeated_mirror(), stage.bed.agents().unwrap());
        create_as_earlier_release(stage, &patch("old", "worker", &text)).await;
        let has = || {
            let config = stage.machine_of("worker-1").config();
            ["first.example", "last.example"].map(|host| config.contains(host))
        };
        // The second agent reads the status that the first one wrote.
        for name in ["a", "b"] {
            agents.start_again(None).await.unwrap();
            agents.wait_ready(1, common::SOON).await.unwrap();
            let sysctl = format!("machine: {{sysctls: {{{name}.b: c}}}}");
            create(stage, &patch(name, "worker", &sysctl)).await;
            until(stage, name, "Applied").await;
            let message = until(stage, "old", "Applied").await;
            assert!(message.contains(LEGACY_RULES), "{message}");
            let status = patches(stage).get("old").await.unwrap().status.unwrap();
            let legacy = find_condition(&status.conditions, LEGACY_RULES).unwrap();
            assert!(
                legacy.message.contains("RegistryMirrorConfig a.example"),
                "{legacy:?}"
            );
            assert_eq!(has(), [false, true]);
            if name == "a" {
                agents.kill(None).await.unwrap();
            }
        }

        apply(
            stage,
            &patch("old", "worker", &format!("# reviewed\n{text}")),
        )
        .await;
        let message = until(stage, "old", "Applied").await;
        assert!(!message.contains(LEGACY_RULES), "{message}");
        assert_eq!(has(), [true, true]);
        for name in ["old", "a", "b"] {
            delete(stage, name).await;
        }
        until_unpatched(stage).await;
    });
}

fn killed_at(index: usize, point: &'static str) {
    on_stage(&BED, async |stage| {
        println!("-- {point}");
        let (role, names) = if index.is_multiple_of(2) {
            (
                "worker",
                ["worker-1", "worker-2"].map(str::to_owned).to_vec(),
            )
        } else {
            ("controlplane", stage.voters.to_vec())
        };
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let of = |name: &&str| stage.machine_of(name).config();
        let before: Vec<String> = names.iter().map(of).collect();
        let agents = stage.bed.agents().unwrap();
        agents.failpoint(point, None).await.unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        let text = "machine: {sysctls: {vm.swappiness: \"10\"}}";
        create(stage, &patch("killed", role, text)).await;
        stage.until_stopped(point).await;
        agents.start_new_pods(None, common::SOON).await.unwrap();
        until(stage, "killed", "Applied").await;
        delete(stage, "killed").await;
        until_as_before(stage, &names, &before).await;
        stage.until_unlocked().await;
    });
}

#[test]
fn patch_applies_and_reverts_despite_a_crash_after_the_call() {
    killed_at(1, "configure-after-call");
}

#[test]
#[ignore = "make proof: at every named point it takes minutes"]
fn patch_applies_and_reverts_despite_a_crash_at_any_failpoint() {
    let points = POINTS.iter().filter(|p| p.starts_with("configure"));
    let mut killed = 0;
    for (index, point) in points.enumerate() {
        killed_at(index, point);
        killed_at(index + 1, point);
        killed += 2;
    }
    println!("proof: killed at {killed} points of a patch: 0 failed");
}
