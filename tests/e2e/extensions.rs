//! `kubectl ichor extensions` on the playground, whose cluster Flux manages.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_bed::bed::objects::NAMESPACE;
use ichor_bed::playground::Playground;
use ichor_bed::wait::until;
use kube::Api;

const PATIENCE: Duration = Duration::from_mins(5);
const WORKERS: [(&str, &str); 2] = [("worker-1", "iommu=pt"), ("m1", "nosmt")];

/// Runs the playground's own kubectl, which must succeed, and returns its standard output.
async fn kubectl(playground: &Playground, line: &str) -> String {
    let ready = playground.ready();
    let mut command = tokio::process::Command::new(&ready.kubectl);
    command
        .env("KUBECONFIG", &ready.kubeconfig)
        .args(line.split(' '))
        .kill_on_drop(true);
    let output = tokio::time::timeout(PATIENCE, command.output())
        .await
        .unwrap()
        .unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    println!("$ kubectl {line}\n{err}{out}");
    assert!(output.status.success(), "{line}");
    out
}

#[test]
fn a_merged_extension_is_installed_once_and_keeps_the_kernel_arguments() {
    crate::beds::FLUX.run_last(async |bed| {
        let playground = ichor_test_env::bed_playground::take_over(bed).await;
        Box::pin(add_extension(&playground)).await;
    });
}

async fn add_extension(playground: &Playground) {
    let bed = playground.bed();
    let (sim, git) = (bed.sim(), bed.gitops().unwrap());
    let machines: Api<TalosMachine> =
        Api::namespaced(bed.client("admin").await.unwrap(), NAMESPACE);
    for (name, argument) in WORKERS {
        let schematic = format!("customization: {{extraKernelArgs: [{argument}]}}");
        let id = sim.registry().factory.register(&schematic).ok();
        let node = sim.node(name).unwrap();
        node.edit_system(|system| {
            system.schematic.clone_from(&id);
            system.kernel_args = vec![argument.to_owned()];
        });
        node.power_cycle().await;
        let reported = until(
            PATIENCE,
            "the machine to report its schematic",
            async || {
                let machine = machines.get(name).await.unwrap();
                let facts = machine
                    .installer_facts()
                    .filter(|facts| facts.schematic == id);
                facts.map(drop).ok_or_else(String::new)
            },
        );
        reported.await.unwrap();
    }
    let installations =
        || ["cp-1", "worker-1", "m1"].map(|name| sim.node(name).unwrap().installations().len());

    let out = kubectl(
        playground,
        "ichor extensions add iscsi-tools --role worker -y",
    )
    .await;
    let pulls = git.pulls();
    assert!(pulls.len() == 1 && out.contains(&pulls[0].url), "{pulls:?}");
    println!("{}\n{}", pulls[0].body, pulls[0].diff);
    assert!(pulls[0].diff.contains("- siderolabs/iscsi-tools"));
    assert_eq!(
        kubectl(
            playground,
            "get tcl demo -o jsonpath={.spec.upgrades.installers}"
        )
        .await,
        ""
    );
    assert_eq!(installations(), [0; 3]);

    // The repeated command finds the pull request, waits for the merge, and follows the installation.
    let repeated = "ichor extensions add iscsi-tools --role worker -y -w";
    let (followed, ()) = tokio::join!(kubectl(playground, repeated), async {
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        git.merge(pulls[0].number).await.unwrap();
    });
    assert!(followed.contains("upgrade done"), "{followed}");
    assert_eq!(installations(), [0, 1, 1]);
    for (name, argument) in WORKERS {
        let system = sim.node(name).unwrap().system();
        assert_eq!(system.kernel_args, [argument]);
        assert_eq!(system.extensions, ["iscsi-tools"]);
    }
    let table = kubectl(playground, "get tcl").await;
    let talos = sim.node("cp-1").unwrap().system().version;
    for version in [talos.as_str(), ichor_test_env::kubernetes_upgrade::OLD] {
        assert!(table.contains(version), "{table}");
    }
    let listed = kubectl(playground, "ichor extensions list").await;
    assert_eq!(
        listed.lines().nth(1),
        Some("iscsi-tools   Running   m1, worker-1")
    );
}
