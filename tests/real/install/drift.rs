//! Real Argo CD and Flux apply `install.yaml`, and accept the data that Ichor adds to its objects.

use ichor_bed::gitops::Manager;
use ichor_bed::gitops::real::installation::Installation;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::Person;

const WEBHOOK: &str = "validatingwebhookconfiguration/ichor";
const APPLICATION: &str = "-n argocd application/infra";
const KUSTOMIZATION: &str = "-n flux-system kustomization/infra";
const EDIT: &str = "kubectl scale -n ichor-system deployment/ichor-agent --replicas=3";

fn wait(person: &Person, object: &str, condition: &str) {
    person.types(&format!(
        "kubectl wait {object} --for='jsonpath={condition}' --timeout=5m ||
         {{ kubectl get {object} -o yaml; tail -n 20 state/logs/*; false; }}"
    ));
}

/// The CA bundles, and a hash of the Secrets with the CA and the encryption key.
fn generated(person: &Person) -> String {
    person.types(&format!(
        "kubectl get {WEBHOOK} -o 'jsonpath={{.metadata.generation}} {{.webhooks[*].clientConfig.caBundle}}'
         kubectl get -n ichor-system secret ichor-records ichor-webhook-tls -o 'jsonpath={{.items[*].data}}' | sha256sum"
    ))
}

/// Installs Ichor, lets it write its data, and checks that `reconcile` leaves that data unchanged.
fn with_installation(
    manager: Manager,
    (object, synced): (&str, &str),
    reconcile: impl Fn(&Person),
) {
    ichor_bed::shared::reserve_slot();
    Runtime::new().unwrap().block_on(async {
        let mut person = Person::new().await;
        let manifest = person.types("mkdir state; cat install.yaml");
        let state = person.folder.path().join("state");
        let mut cluster = Installation::start(manager, &manifest, &state)
            .await
            .unwrap();
        person.kubeconfig.clone_from(&cluster.kubeconfig);
        wait(&person, object, synced);

        // The agent generates its encryption key for the first patch that comes from a Secret.
        let patch = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": "registry", "namespace": "ichor-clusters"},
            "spec": {"clusterRef": {"name": "main"}, "target": {"role": "worker"},
                "patchFrom": {"secretKeyRef": {"name": "registry", "key": "patch"}}},
        });
        person.writes("patch.json", patch.to_string());
        person.types(
            "kubectl create -n ichor-clusters secret generic registry --from-literal='patch=machine: {env: {TOKEN: secret}}'
             kubectl label -n ichor-clusters secret registry ichor.maesh.dev/credentials=configuration
             kubectl create -f patch.json",
        );
        let agent = [
            "run",
            "--pod-uid=1",
            "--http-bind=127.0.0.1:0",
            "--webhook-bind=127.0.0.1:0",
        ];
        cluster.run("ichor-agent", &agent).await.unwrap();
        cluster
            .run("ichor-webhook-ca", &["publish-ca"])
            .await
            .unwrap();
        wait(&person, WEBHOOK, "{.webhooks[0].clientConfig.caBundle}");
        wait(
            &person,
            "-n ichor-system secret/ichor-records",
            "{.data.key}",
        );
        person.types("kubectl wait -n ichor-system secret/ichor-webhook-tls --for=create");

        let before = generated(&person);
        reconcile(&person);
        assert_eq!(generated(&person), before);
    });
}

#[test]
fn flux_reports_no_drift() {
    with_installation(
        Manager::Flux,
        (KUSTOMIZATION, "{.status.lastAppliedRevision}"),
        |person| {
            // Reconciles, and returns every object that Flux has had to change since creating it.
            let corrected = |request: &str| -> Vec<String> {
                person.types(&format!("kubectl annotate {KUSTOMIZATION} --overwrite reconcile.fluxcd.io/requestedAt={request}"));
                wait(
                    person,
                    KUSTOMIZATION,
                    &format!("{{.status.lastHandledReconcileAt}}={request}"),
                );
                person.types(&format!(
                    "kubectl wait {KUSTOMIZATION} --for=condition=Ready --timeout=5m"
                ));
                let log = person.types("cat state/logs/kustomize-controller.log");
                log.lines()
                    .filter_map(|line| {
                        serde_json::from_str::<Value>(line).ok()?["output"]
                            .as_object()
                            .cloned()
                    })
                    .flatten()
                    .filter_map(|(object, action)| (action == "configured").then_some(object))
                    .collect()
            };
            assert_eq!(corrected("first"), [""; 0]);
            person.types(EDIT);
            assert_eq!(corrected("second"), ["Deployment/ichor-system/ichor-agent"]);
        },
    );
    println!("proof: Flux applies install.yaml and reports no drift: passed");
}

#[test]
fn argo_cd_reports_no_drift() {
    let synced = "{.status.sync.status}=Synced";
    with_installation(Manager::ArgoCd, (APPLICATION, synced), |person| {
        // A comparison that shows this edit was made after Ichor wrote its data.
        person.types(EDIT);
        let agent = r#"{.status.resources[?(@.status=="OutOfSync")].name}=ichor-agent"#;
        wait(person, APPLICATION, agent);
        let drifted = person.types(&format!(
            r#"kubectl get {APPLICATION} -o 'jsonpath={{.status.resources[?(@.status!="Synced")].kind}}'"#
        ));
        assert_eq!(drifted, "Deployment");

        // A manual sync applies every object again.
        let sync =
            json!({"operation": {"initiatedBy": {"username": "test"}, "sync": {"prune": true}}});
        person.types(&format!(
            "kubectl patch {APPLICATION} --type=merge -p '{sync}'"
        ));
        wait(
            person,
            APPLICATION,
            "{.status.operationState.operation.initiatedBy.username}=test",
        );
        wait(
            person,
            APPLICATION,
            "{.status.operationState.phase}=Succeeded",
        );
        wait(person, APPLICATION, synced);
    });
    println!("proof: Argo CD applies install.yaml and reports no drift: passed");
}
