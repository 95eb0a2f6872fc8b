//! What `check --from` says of a merge.

use super::{Repository, assert_prints, patch};

const SCHEMATIC: &str = "ce4c980550dd2ab1b17bbf2b08801c7eb59418eafe8f279833297925d67c7515";

#[test]
fn a_deleted_patch_and_a_blocked_version_are_both_reported() {
    let repository = Repository::new();
    std::fs::remove_file(repository.path("patches.yaml")).unwrap();
    repository.edit("cluster.yaml", "v1.36.3", "v1.38.0");
    assert_prints(
        &repository.merge(),
        4,
        &[
            "would be blocked",
            "cluster.yaml:20: ",
            "inotify-worker: delete the patch",
        ],
    );
}

#[test]
fn an_upgrade_lists_its_steps_and_what_cannot_be_undone() {
    let repository = Repository::new();
    assert_prints(
        &repository.merge(),
        0,
        &["This merge changes none of the 7 objects."],
    );
    repository.edit("cluster.yaml", "v1.14.1", "v1.14.2");
    repository.edit("cluster.yaml", "v1.36.3", "v1.37.0");
    let ran = repository.merge();
    let headline =
        "This merge reboots 5 machines, restarts services on 5 machines, and cannot be undone.";
    assert_prints(
        &ran,
        0,
        &[
            headline,
            "Talos v1.14.1 to v1.14.2",
            "after an etcd backup",
            "when the first API server runs 1.37",
        ],
    );

    std::fs::remove_file(repository.path("machines.yaml")).unwrap();
    repository.commit();
    repository.edit("cluster.yaml", "v1.14.1", "v1.14.2");
    assert_prints(
        &repository.merge(),
        0,
        &[
            "Talos v1.14.1 to v1.14.2",
            "which machines restart or reboot",
        ],
    );
}

#[test]
fn a_new_installer_reboots_only_its_machines() {
    let repository = Repository::new();
    let entry = format!(
        "  upgrades:\n    installers:\n      - target: {{role: worker}}\n        repository: factory.talos.dev/metal-installer/{SCHEMATIC}\n  workers:"
    );
    repository.edit("cluster.yaml", "  workers:", &entry);
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["This merge reboots 2 machines."],
    );
    repository.commit();
    repository.edit(
        "cluster.yaml",
        "7515",
        "7516\n        extensions: [siderolabs/iscsi-tools]",
    );
    assert_prints(
        &repository.merge(),
        0,
        &["add iscsi-tools", "worker-1, worker-2"],
    );
    repository.edit("cluster.yaml", "delay: 2m", "delay: 3m");
    assert_prints(
        &repository.merge(),
        0,
        &[
            "restarts and reboots no machine",
            "change spec.rollout.delay",
        ],
    );
}

#[test]
fn a_lower_version_and_a_removed_machine_only_warn() {
    let repository = Repository::new();
    repository.edit("cluster.yaml", "v1.14.1", "v1.14.0");
    assert_prints(
        &repository.merge(),
        0,
        &[
            "does not downgrade",
            "less than v1.14.0 are upgraded",
            "\n    kubectl ichor undo\n",
        ],
    );

    let machines = repository.read("machines.yaml");
    let (others, _) = machines.rsplit_once("---\n").unwrap();
    repository.write("machines.yaml", others);
    assert_prints(
        &repository.merge(),
        0,
        &["refuses to prune", "\n    kubectl ichor remove worker-2\n"],
    );
    repository.edit(
        "machines.yaml",
        "name: worker-2\n",
        "name: worker-2\n  annotations: {ichor.maesh.dev/allow-delete: 'true'}\n",
    );
    repository.commit();
    repository.write("machines.yaml", others);
    assert_prints(
        &repository.merge(),
        0,
        &[
            "wipes 1 machine, and cannot be undone.",
            "kubectl ichor plan remove worker-2",
        ],
    );

    std::fs::remove_dir_all(repository.path("")).unwrap();
    assert_prints(
        &repository.merge(),
        4,
        &["TalosCluster demo cannot be deleted without the annotation"],
    );
}

#[test]
fn a_patch_restarts_or_reboots_the_machines_that_it_reaches_or_leaves() {
    let repository = Repository::new();
    let kubelet = patch(
        "pods",
        "selector: {matchLabels: {size: big}}",
        "machine: {kubelet: {extraArgs: {max-pods: '200'}}}",
    );
    repository.write(
        "new.yaml",
        kubelet + &patch("env", "machines: [cp-1]", "machine: {env: {A: b}}"),
    );
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["This merge requires a manual reboot of 1 machine."],
    );
    repository.edit(
        "cluster.yaml",
        "  workers:",
        "  configuration: {reboots: Automatic}\n  workers:",
    );
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["This merge reboots at least 1 machine, and has effects"],
    );
    repository.commit();

    repository.edit(
        "machines.yaml",
        "name: worker-1\n",
        "name: worker-1\n  labels: {size: big}\n",
    );
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["This restarts services on 1 machine: worker-1"],
    );
    repository.commit();
    repository.write("new.yaml", "");
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["reboots 1 machine, and restarts services on 1 machine"],
    );
    repository.edit("cluster.yaml", "mode: Manage", "mode: Observe");
    assert_prints(
        &repository.merge(),
        0,
        &["restarts and reboots no machine", "in Observe mode"],
    );
}

#[test]
fn a_firewall_that_excludes_the_peers_is_a_warning() {
    let repository = Repository::new();
    let block = "apiVersion: v1alpha1\nkind: NetworkDefaultActionConfig\ningress: block\n";
    repository.write("new.yaml", patch("block", "role: controlplane", block));
    assert_prints(
        &repository.merge(),
        0,
        &["Warnings:", "ports 2379 and 2380"],
    );
}

#[test]
fn the_headline_admits_an_effect_that_the_files_do_not_tell() {
    const UNKNOWN: &str = "has effects that could not be checked";
    let repository = Repository::new();
    repository.write("disabled/patches.yaml", repository.read("patches.yaml"));
    std::fs::remove_file(repository.path("patches.yaml")).unwrap();
    assert_prints(
        &repository.merge(),
        0,
        &[UNKNOWN, "inotify-worker: whether the sync deletes"],
    );
    repository.write(
        "kustomization.yaml",
        "resources: [cluster.yaml]\ncomponents: [https://example.com/a]",
    );
    assert_prints(
        &repository.merge(),
        0,
        &[UNKNOWN, "a part of the input was not read"],
    );

    repository.edit("cluster.yaml", "mode: Manage", "mode: Observe");
    repository.commit();
    repository.edit("cluster.yaml", "mode: Observe", "mode: Manage");
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &[UNKNOWN, "begins to manage the cluster"],
    );

    repository.edit("cluster.yaml", "count: 3", "count: ${COUNT}");
    repository.commit();
    repository.edit("cluster.yaml", "v1.14.1", "v1.14.2");
    assert_prints(&repository.merge(), 0, &[UNKNOWN, "depends on variables"]);
    std::fs::remove_file(repository.path("patches.yaml")).unwrap();
    assert_prints(&repository.merge(), 0, &[UNKNOWN, "lacks its TalosCluster"]);
}

#[test]
fn a_custom_installer_says_nothing_of_the_platform() {
    let repository = Repository::new();
    let entry = "  upgrades: {installers: [{target: {role: worker}, repository: example.com/own}]}\n  workers:";
    repository.edit("cluster.yaml", "  workers:", entry);
    repository.commit();
    let factory = format!("factory.talos.dev/nocloud-installer-secureboot/{SCHEMATIC}");
    repository.edit("cluster.yaml", "example.com/own", &factory);
    assert_prints(&repository.merge(), 0, &["This merge reboots 2 machines."]);
}

#[test]
fn the_settings_that_hold_or_release_work_are_named() {
    let repository = Repository::new();
    repository.edit("cluster.yaml", "delay: 2m", "paused: true");
    repository.edit("cluster.yaml", "v1.14.1", "v1.14.2");
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["It has 1 warning.", "until you remove spec.rollout.paused"],
    );
    repository.commit();
    repository.edit("cluster.yaml", "paused: true", "delay: 2m");
    assert_prints(
        &repository.merge(),
        0,
        &[
            "could not be checked",
            "whether earlier upgrades or patches still wait",
        ],
    );

    let machines = repository.read("machines.yaml");
    repository.write("machines.yaml", machines.split("---").next().unwrap());
    repository.edit("cluster.yaml", "count: 3", "count: 1");
    repository.commit();
    repository.edit("cluster.yaml", "v1.36.3", "v1.36.4");
    assert_prints(
        &repository.check("--from HEAD"),
        4,
        &["set spec.rollout.allowDowntime"],
    );
    repository.edit("cluster.yaml", "paused: true", "allowDowntime: true");
    assert_prints(&repository.merge(), 0, &["restarts services on 1 machine"]);
}

#[test]
fn a_patch_that_does_not_do_what_it_seems_to_is_a_warning() {
    let repository = Repository::new();
    let new = patch(
        "new",
        "role: worker",
        "machine: {sysctls: {vm.swappiness: '1'}}",
    );
    for (from, to, expected) in [
        (
            "name: demo",
            "name: dmeo",
            "names dmeo, but the input has TalosCluster demo",
        ),
        (
            "role: worker",
            "selector: {matchLabels: {a: b}}",
            "changes no running machine",
        ),
        (
            "sysctls: {vm.swappiness: '1'",
            "sysctl: {vm.swappiness: '${A}'",
            "did you mean sysctls?",
        ),
    ] {
        repository.write("new.yaml", new.replace(from, to));
        assert_prints(&repository.merge(), 0, &["It has 1 warning.", expected]);
    }
}

#[test]
fn an_untested_version_passes_and_a_pinned_worker_is_left_out() {
    let repository = Repository::new();
    repository.edit("cluster.yaml", "v1.14.1", "v1.15.0");
    let parts = [
        "reboots 5 machines",
        "Talos 1.15 is untested",
        "cannot be undone",
    ];
    assert_prints(&repository.merge(), 0, &parts);

    let pinned = |name: &str| {
        format!("v1.15.0\n    pins: [{{target: {{machines: [{name}]}}, version: v1.14.1}}]")
    };
    repository.edit("cluster.yaml", "v1.14.1", &pinned("worker-1"));
    assert_prints(&repository.check("--from HEAD"), 0, &["reboots 4 machines"]);
    repository.commit();
    repository.edit("cluster.yaml", &pinned("worker-1"), &pinned("wroker-1"));
    assert_prints(
        &repository.merge(),
        0,
        &["reboots 1 machine", "no such worker"],
    );
}

#[test]
fn removing_a_control_plane_below_the_count_is_a_warning() {
    let repository = Repository::new();
    let consent = "name: cp-1\n  annotations: {ichor.maesh.dev/allow-delete: 'true'}\n";
    repository.edit("machines.yaml", "name: cp-1\n", consent);
    repository.commit();
    let machines = repository.read("machines.yaml");
    let (first, others) = machines.split_once("---\n").unwrap();
    repository.write("machines.yaml", others);
    assert_prints(&repository.merge(), 0, &["2 of the 3 control planes"]);

    let fourth = first.replace("cp-1", "cp-4").replace(".11", ".14");
    repository.write("machines.yaml", format!("{fourth}---\n{others}"));
    let ran = repository.merge();
    assert_prints(&ran, 0, &["wipes 1 machine"]);
    assert!(!ran.out.contains("would remain"), "{}", ran.out);
}
