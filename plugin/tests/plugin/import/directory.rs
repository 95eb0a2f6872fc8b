//! `config import --output-dir` writes a directory that can be committed.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Files, TALHELPER, assert_fails};
use crate::support::{Ran, ichor_env};

const TALCONFIG: &str = "
clusterName: demo
talosVersion: v1.14.1
kubernetesVersion: 1.36.3
controlPlane:
  schematic: {customization: {systemExtensions: {officialExtensions: [siderolabs/iscsi-tools, siderolabs/util-linux-tools]}}}
worker: {schematic: {customization: {extraKernelArgs: [noapic, nolapic]}}}
nodes:
- {hostname: CP-1.example.test, ipAddress: 192.0.2.11, controlPlane: true}
- {hostname: w-1, ipAddress: 192.0.2.21, patches: ['@first.yaml', '@second.yaml']}
- {hostname: w-2, ipAddress: 192.0.2.22, patches: ['@second.yaml', '@first.yaml']}
- hostname: pi
  ipAddress: 192.0.2.23
  patches: ['@first.yaml']
  schematic: {overlay: {name: rpi_generic, image: siderolabs/sbc-raspberrypi}}
patches: ['@global.yaml']";

const TOPF: &str = "
clusterName: demo
clusterEndpoint: https://192.0.2.10:6443
talosVersion: 1.14.1
kubernetesVersion: 1.36.3
platform: nocloud
schematicId: 613e1592b2da41ae5e265e8789429f22e121aab91cb4deb6bc3c0b6262961245
nodes:
- {host: cp-1, ip: 192.0.2.11, role: control-plane, secureboot: true}
- {host: w-1, ip: 192.0.2.21, role: worker}";

const OMNI: &str = "
kind: Cluster
name: demo
talos: {version: v1.14.1}
kubernetes: {version: v1.36.3}
systemExtensions: [siderolabs/iscsi-tools]
patches: [{file: global.yaml}]
---
kind: ControlPlane
machines: [00000000-0000-0000-0000-000000000001]
---
kind: Workers
machines: [00000000-0000-0000-0000-000000000002]
---
kind: Machine
name: 00000000-0000-0000-0000-000000000001
patches:
- inline: {machine: {network: {hostname: cp-1, interfaces: [{interface: eth0, addresses: [192.0.2.11/24], routes: [{gateway: 192.0.2.1}]}, {interface: eth1, addresses: [10.9.0.1/24]}]}}}";

const GLOBAL: &str = "{machine: {sysctls: {vm.swappiness: '1'}}, cluster: {etcd: {extraArgs: {election-timeout: '5000'}}}}";

fn project() -> Files {
    let files = Files::new(&[
        ("talconfig.yaml", TALCONFIG),
        ("topf.yaml", TOPF),
        ("omni.yaml", OMNI),
        ("global.yaml", GLOBAL),
        (
            "all/global.yaml.tpl",
            "machine: {sysctls: {name: '{{ .ClusterName }}'}}",
        ),
        ("first.yaml", "machine: {sysctls: {order: first}}"),
        ("second.yaml", "machine: {sysctls: {order: second}}"),
    ]);
    for role in ["controlplane", "worker"] {
        files.write(
            &format!("base/{role}.yaml"),
            format!(
                "version: v1alpha1\nmachine: {{type: {role}}}\ncluster: {{clusterName: demo}}\n"
            ),
        );
    }
    files
}

impl Files {
    fn run(&self, words: &str) -> Ran {
        let path = format!(
            "{}:{}",
            ichor_git_hosts::kubectl(),
            std::env::var("PATH").unwrap()
        );
        let vars = [("PATH", path.as_str()), ("TALOS_VERSION", "v1.13.0")];
        ichor_env(
            &vars,
            &words.replace("DIR", self.0.path().to_str().unwrap()),
            None,
        )
    }

    #[track_caller]
    fn succeed(&self, words: &str) -> Ran {
        let ran = self.run(words);
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
        ran
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn objects(&self, name: &str) -> Vec<Value> {
        serde_saphyr::from_multiple(&self.read(name)).unwrap()
    }

    fn texts(&self, directory: &str) -> BTreeMap<String, String> {
        let entries = self.0.path().join(directory).read_dir().unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names
            .map(|name| (name.clone(), self.read(&format!("{directory}/{name}"))))
            .collect()
    }
}

#[test]
fn each_format_passes_the_check_and_renders_like_the_printed_patches() {
    let fixture = format!("{TALHELPER}/talconfig.yaml --against {TALHELPER}/v1.13");
    let rendered = format!("--rendered {TALHELPER}/v1.13");
    for (input, hosts) in [
        ("DIR/talconfig.yaml", "cp-1 w-1 w-2 pi"),
        ("DIR/topf.yaml", "cp-1 w-1"),
        ("DIR/omni.yaml", "cp-1 w-1"),
        ("DIR/global.yaml DIR/first.yaml --of demo", "cp-1 w-1"),
        (&fixture, "cp-1 w-1"),
        (&rendered, "cp-1 w-1"),
    ] {
        let files = project();
        let printed = files.succeed(&format!(
            "config import {input} --secrets-file DIR/old-secrets.yaml"
        ));
        files.write("old.yaml", printed.out);
        files.succeed(&format!(
            "config import {input} --secrets-file DIR/new-secrets.yaml --output-dir DIR/new"
        ));
        let checked = files.succeed("check DIR/new");
        assert!(
            checked.out.contains("found nothing"),
            "{input}: {checked:?}"
        );

        // Some inputs lack the facts that rendering requires, so both results get the same ones.
        let mut cluster = files.objects("new/cluster.yaml").remove(0);
        cluster["spec"]["talos"]["version"] = json!("v1.13.0");
        cluster["spec"]["kubernetes"]["version"] = json!("v1.34.1");
        cluster["spec"]["upgrades"]["installers"] = json!([{"target": {"machines": hosts.split(' ').collect::<Vec<_>>()}, "repository": "example.test/installer"}]);
        let machines = hosts.split(' ').map(|name| {
            let role = if name == "cp-1" { "controlplane" } else { "worker" };
            json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine", "metadata": {"name": name}, "spec": {"clusterRef": {"name": "demo"}, "role": role, "address": name}})
        });
        let objects = machines
            .chain([cluster])
            .map(|object| format!("---\n{object}\n"));
        files.write("cluster.yaml", objects.collect::<Vec<_>>().concat());
        let [old, new] = [("old", "old.yaml"), ("new", "new/patches")].map(|(name, patches)| {
            let secrets = format!("{name}-secrets.yaml");
            let exists = files.0.path().join(&secrets).exists();
            let secrets = if exists { format!("-f DIR/{secrets}") } else { String::new() };
            files.succeed(&format!("config render -f DIR/cluster.yaml -f DIR/{patches} {secrets} --base DIR/base --output-dir DIR/{name}-rendered"));
            files.texts(&format!("{name}-rendered"))
        });
        assert_eq!(old.len(), hosts.split(' ').count());
        assert_eq!(old, new, "{input}");
    }
}

#[test]
fn talhelper_gives_versions_installers_machines_and_one_file_for_each_patch() {
    let files = project();
    let ran = files.succeed("config import DIR/talconfig.yaml --output-dir DIR/out");
    let root = format!("{}/", files.0.path().display());
    let all = [
        "kustomization.yaml",
        "cluster.yaml",
        "machines.yaml",
        "patches/global-all.yaml",
        "patches/first.yaml",
    ];
    let texts = all.map(|name| format!("==> {name}\n{}", files.read(&format!("out/{name}"))));
    insta::assert_snapshot!(ran.err.replace(&root, "") + &texts.concat());

    files.write(
        "out/patches/global-all.yaml",
        files
            .read("out/patches/global-all.yaml")
            .replace("vm.swappiness", "vm.edited"),
    );
    files.succeed("config render -f DIR/out --base DIR/base --output-dir DIR/rendered");
    for (name, text) in files.texts("rendered") {
        assert!(
            text.contains("vm.edited") && text.contains(":v1.14.1"),
            "{text}"
        );
        assert_eq!(
            text.contains("election-timeout"),
            name == "cp-1.yaml",
            "{text}"
        );
        assert_eq!(text.contains("second"), name == "w-1.yaml", "{text}");
    }
}

#[test]
fn a_worker_with_another_version_gets_a_pin() {
    let files = project();
    let old =
        format!("{TOPF}\n- {{host: w-2, ip: 192.0.2.22, role: worker, talosVersion: 1.13.7}}");
    files.write("topf.yaml", old);
    files.succeed("config import DIR/topf.yaml --output-dir DIR/out");
    let text = files.read("out/cluster.yaml");
    let cluster = &ichor_machine_config::patch_text::documents(&text).unwrap()[0].1;
    let pins = serde_json::json!([{"target": {"machines": ["w-2"]}, "version": "v1.13.7"}]);
    assert_eq!(cluster["spec"]["talos"]["version"], "v1.14.1");
    assert_eq!(cluster["spec"]["talos"]["pins"], pins);
    let (_, followed) = text.split_once("depName=siderolabs/talos").unwrap();
    assert!(
        followed.trim_start().starts_with("version: v1.14.1"),
        "{text}"
    );
    assert_eq!(
        text.matches("depName=siderolabs/talos").count(),
        1,
        "{text}"
    );
}

#[test]
fn what_the_input_does_not_say_is_listed() {
    for (input, machines, gaps) in [
        ("DIR/topf.yaml", 2, &[][..]),
        (
            "DIR/omni.yaml",
            1,
            &["name or address of 0", "installer of 0"],
        ),
        (
            "DIR/global.yaml --of demo",
            0,
            &[
                "Talos version",
                "Kubernetes version",
                "number of control planes",
                "the machines",
                "installer of the role",
            ],
        ),
    ] {
        let files = project();
        let ran = files.succeed(&format!(
            "config import {input} --output-dir DIR/out -o json"
        ));
        let unknown = serde_json::from_str::<Value>(&ran.out).unwrap()["unknown"].take();
        assert_eq!(
            unknown.as_array().unwrap().len(),
            gaps.len() + 1,
            "{unknown}"
        );
        assert!(gaps.iter().all(|gap| ran.err.contains(gap)), "{ran:?}");
        assert!(
            ran.err.contains(&format!("mode, {machines} TalosMachine")),
            "{ran:?}"
        );
    }
    let files = project();
    files.write(
        "topf.yaml",
        TOPF.replace("role: worker", "role: worker, talosVersion: 1.14.2"),
    );
    files.succeed("config import DIR/topf.yaml --output-dir DIR/out");
    let spec = &files.objects("out/cluster.yaml")[0]["spec"];
    assert_eq!(spec["talos"]["version"], "v1.14.1");
    assert_eq!(spec["talos"]["pins"][0]["version"], "v1.14.2");
    assert!(
        spec["upgrades"]["installers"][0]
            .to_string()
            .contains("/nocloud-installer-secureboot/613e"),
        "{spec}"
    );
    assert_eq!(files.objects("out/patches/global-all.yaml").len(), 1);
}

#[test]
fn secrets_stay_outside_and_no_file_is_overwritten() {
    let files = project();
    files.write(
        "global.yaml",
        "machine: {env: {TOKEN: hunter2}, sysctls: {a: b}}",
    );
    files.write("talenv.yaml", "SECRET_HOST: hunter3.example.test");
    files.write(
        "talconfig.yaml",
        TALCONFIG
            .replace("192.0.2.21", "'${SECRET_HOST}'")
            .replace("hostname: w-2", "hostname: 'w-2.${SECRET_HOST}'"),
    );
    let words = "config import DIR/talconfig.yaml --output-dir DIR/out -n talos";
    assert_fails(&files.run(words), &["--secrets-file"]);
    for inside in ["out/s.yaml", "other/../out/s.yaml"] {
        assert_eq!(
            files
                .run(&format!("{words} --secrets-file DIR/{inside}"))
                .code,
            2
        );
    }
    assert!(!files.0.path().join("out").exists());
    let words = format!("{words} --secrets-file DIR/s.yaml");
    files.write("out/kustomization.yaml", "mine");
    assert_fails(&files.run(&words), &["kustomization.yaml already exists"]);
    assert_eq!(
        files.texts("out"),
        [("kustomization.yaml".into(), "mine".into())].into()
    );

    std::fs::remove_file(files.0.path().join("out/kustomization.yaml")).unwrap();
    let ran = files.succeed(&words);
    assert!(
        ran.err.contains("address of w-1.") && ran.err.contains("--apply -n talos"),
        "{ran:?}"
    );
    let written = format!(
        "{:?}{}",
        files.texts("out/patches"),
        files.read("out/machines.yaml")
    );
    assert!(!written.contains("hunter"), "{written}");
    assert_eq!(files.objects("s.yaml")[0]["metadata"]["namespace"], "talos");
    assert_eq!(
        files.objects("out/namespace.yaml")[0]["metadata"]["name"],
        "talos"
    );
}

#[test]
fn an_installer_that_could_replace_the_running_image_gets_no_entry() {
    let digest = format!("example.test/custom:v1.14.1@sha256:{}", "a".repeat(64));
    for image in [
        "",
        "ghcr.io/siderolabs/installer:v1.14.1",
        "example.test/custom:v1.14.1-nvidia",
        &digest,
    ] {
        let files = project();
        let nodes = "nodes: [{hostname: all, ipAddress: 'a, b, c', controlPlane: true, ignoreHostname: true}]";
        let patch = format!("machine: {{install: {{disk: /dev/vda, image: '{image}'}}}}");
        files.write(
            "talconfig.yaml",
            format!("clusterName: demo\ntalosVersion: v1.14.1\n{nodes}\npatches: [\"{patch}\"]"),
        );
        let ran =
            files.succeed("config import DIR/talconfig.yaml --output-dir DIR/out --rename all=cp");
        let spec = &files.objects("out/cluster.yaml")[0]["spec"];
        assert_eq!(spec.get("upgrades"), None, "{image}");
        assert_eq!(spec["talos"]["version"], "v1.14.1", "{image}");
        assert_eq!(spec["controlPlane"]["count"], 3);
        assert!(ran.err.contains("the installer of all."), "{ran:?}");
    }
}

#[test]
fn one_name_for_several_machines_is_reported() {
    let files = project();
    let ran = files.run("config import DIR/talconfig.yaml --output-dir DIR/out --rename pi=w-1");
    assert_fails(&ran, &["TalosMachine w-1", "--rename"]);
    files.write("first.yaml", "machine: {network: {hostname: cp-1}}");
    let ran = files.run("config import DIR/first.yaml --of demo --output-dir DIR/out");
    assert_fails(&ran, &["first.yaml", "sets a host name", "FILE=MACHINE"]);
    files.succeed("config import DIR/first.yaml=cp-1 --of demo --output-dir DIR/out");
    let ran = files.run("config import DIR/omni.yaml --of other --output-dir DIR/out");
    assert_fails(&ran, &["has no TalosCluster other"]);
}

#[test]
fn the_check_of_the_switch_to_manage_predicts_no_reboot() {
    let files = project();
    files.succeed("config import DIR/talconfig.yaml --output-dir DIR/out");
    let commit = "git init -q && git add out && git -c user.name=a -c user.email=a@example.com commit -qm Import";
    let mut shell = std::process::Command::new("sh");
    assert!(
        shell
            .args(["-c", commit])
            .current_dir(&files.0)
            .status()
            .unwrap()
            .success()
    );
    files.write(
        "out/cluster.yaml",
        files
            .read("out/cluster.yaml")
            .replace("mode: Observe", "mode: Manage"),
    );
    let ran = files.succeed("check DIR/out --from HEAD");
    assert!(
        ran.out
            .starts_with("This merge has effects that could not be checked."),
        "{ran:?}"
    );
}

#[test]
fn a_later_import_takes_the_cluster_of_the_directory() {
    let files = project();
    files.succeed("config import DIR/first.yaml --of east --output-dir DIR/out");
    files.succeed("config import DIR/global.yaml --role controlplane --output-dir DIR/out");
    let patches = files.texts("out/patches");
    assert_eq!(patches.len(), 2, "{patches:?}");
    assert!(patches.values().all(|text| text.contains("name: east")));
}
