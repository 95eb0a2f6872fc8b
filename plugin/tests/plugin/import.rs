//! Tests `config import` with each input format.

mod directory;

use ichor_machine_config::patch_text::documents;
use serde_json::{Value, json};

use crate::support::{Ran, ichor_env};

const PATCHES: &str = "../tests/patches";
const TALHELPER: &str = "tests/plugin/import/talhelper";
const TALCONFIG: &str = "clusterName: demo\nnodes: [{hostname: w-1}]\n";

/// Input files. `DIR` in a command stands for their directory.
struct Files(tempfile::TempDir);

impl Files {
    fn new(files: &[(&str, &str)]) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        for (name, text) in files {
            folder.write(name, text);
        }
        folder
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    fn import(&self, words: &str) -> Ran {
        let folder = self.0.path().to_str().unwrap();
        import(&[("PATH", folder)], &words.replace("DIR", folder))
    }
}

fn import(vars: &[(&str, &str)], words: &str) -> Ran {
    ichor_env(vars, &format!("config import {words}"), None)
}

#[track_caller]
fn objects(ran: &Ran) -> Vec<Value> {
    assert_eq!(ran.code, 0, "{ran:?}");
    serde_saphyr::from_multiple(&ran.out).unwrap()
}

/// The name, priority and target of each patch.
fn outline(ran: &Ran) -> String {
    let lines = objects(ran)
        .into_iter()
        .filter(|object| object["spec"]["adopt"] == true)
        .map(|patch| {
            format!(
                "{} {} {}",
                patch["metadata"]["name"], patch["spec"]["priority"], patch["spec"]["target"]
            )
        });
    lines.collect::<Vec<_>>().join("\n").replace('"', "")
}

/// The values at `pointer` in the documents of all inline patches.
#[track_caller]
fn values(ran: &Ran, pointer: &str) -> Vec<Value> {
    let objects = objects(ran);
    let texts = objects
        .iter()
        .filter_map(|object| object["spec"]["patch"].as_str());
    texts
        .flat_map(|text| documents(text).unwrap())
        .filter_map(|(_, document)| document.pointer(pointer).cloned())
        .collect()
}

#[track_caller]
fn assert_fails(ran: &Ran, names: &[&str]) {
    assert!(
        ran.code == 1 && ran.out.is_empty() && names.iter().all(|name| ran.err.contains(name)),
        "{ran:?}"
    );
}

#[test]
fn plain_patches_keep_their_values_and_order() {
    for (file, pointer, expected) in [
        (
            "12-rfc6902",
            "/machine/sysctls/vm.max_map_count",
            json!("524288"),
        ),
        ("19-on-is-a-word", "/adLACPActive", json!("on")),
        (
            "20-list-order",
            "/machine/kernel/modules",
            json!([{"name": "vfio_pci"}, {"name": "amdgpu"}]),
        ),
        (
            "21-dollar-is-no-template",
            "/rules/0",
            json!(r#"SUBSYSTEM=="tty", ATTRS{idVendor}=="1234", SYMLINK+="radio-$kernel""#),
        ),
    ] {
        let ran = import(
            &[("kernel", "wrong")],
            &format!("{PATCHES}/{file}.yaml --of demo --role worker"),
        );
        assert_eq!(values(&ran, pointer), [expected], "{ran:?}");
        assert_eq!(import(&[], &format!("{PATCHES}/{file}.yaml")).code, 2);
    }
}

#[test]
fn talhelper_fields_are_converted_or_named() {
    let ran = import(&[], &format!("{PATCHES}/24-talconfig-node-fields.yaml"));
    assert_eq!(values(&ran, "/machine/nodeLabels/rack"), ["north"]);
    assert_eq!(values(&ran, "/machine/kernel/modules/0/name"), ["nbd"]);
    assert_eq!(
        values(&ran, "/cluster/apiServer/certSANs/0"),
        ["api.example.test"]
    );
    assert_eq!(values(&ran, "/machine/install/disk"), ["/dev/vda"]);
    insta::assert_snapshot!(ran.err + &ran.out);
}

#[test]
fn an_unresolved_variable_fails_even_a_partial_import() {
    for (file, name, value, pointer) in [
        (
            "25-talconfig-half-a-firewall",
            "ADMIN_NET",
            "192.0.2.0/24",
            "/ingress/0/subnet",
        ),
        (
            "26-talconfig-variable-in-list",
            "DATA_DIR",
            "/var/mnt/data",
            "/machine/kubelet/extraMounts/0/source",
        ),
    ] {
        let words = format!("{PATCHES}/{file}.yaml --partial");
        assert_fails(&import(&[], &words), &[name]);
        assert_fails(&import(&[(name, "")], &words), &[name]);
        let words = format!("{words} --public {name}");
        assert_eq!(
            values(&import(&[(name, value)], &words), pointer),
            [value; 2]
        );
    }
}

#[test]
fn an_import_changes_nothing_in_the_configurations_that_talhelper_generates() {
    let against =
        |version: &str| format!("{TALHELPER}/talconfig.yaml --against {TALHELPER}/{version}");
    for version in ["v1.11", "v1.13"] {
        let ran = import(
            &[("TALOS_VERSION", &format!("{version}.0"))],
            &against(version),
        );
        assert_eq!(
            values(&ran, "/machine/sysctls/vm.swappiness"),
            ["1", "2", "3", "3"]
        );
        if version == "v1.13" {
            insta::assert_snapshot!(format!(
                "{}\n{}",
                outline(&ran),
                json!(values(&ran, "/kind"))
            ));
        }
    }
    // The Talos prerelease that talhelper was built with loses this field. Talos 1.14.1 sets it.
    let ran = import(&[("TALOS_VERSION", "v1.14.0")], &against("v1.14"));
    assert_fails(
        &ran,
        &[":\n  cp-1: KubeAPIServerConfig.certExtraSANs\nerror"],
    );
    let vars = [("TALOS_VERSION", "v1.13.0"), ("ADMIN_NET", "10.0.0.0/8")];
    assert_fails(
        &import(&vars, &against("v1.13")),
        &["w-1.example.test: NetworkRuleConfig admin"],
    );
    assert_fails(
        &import(&vars, &against("v1.11")),
        &["cp-1: LinkConfig ethSel0"],
    );
    assert_fails(
        &import(&vars, &format!("{TALHELPER}/talconfig.yaml")),
        &[
            "inlineManifests[namespace]",
            "nodeAnnotations[disk]",
            "--against",
        ],
    );
}

#[test]
fn a_partial_import_is_explicit_and_never_has_half_a_firewall() {
    let files = Files::new(&[
        (
            "a.yaml",
            "machine: {token: hidden-value, type: worker, sysctls: {a: b}}",
        ),
        (
            "block.yaml",
            "{apiVersion: v1alpha1, kind: NetworkDefaultActionConfig, ingress: block}",
        ),
        (
            "rule.yaml",
            "{apiVersion: v1alpha1, kind: NetworkRuleConfig, name: a, ingres: []}",
        ),
    ]);
    let words = "DIR/a.yaml DIR/block.yaml DIR/rule.yaml --of demo --machine w-1";
    assert_fails(&files.import(words), &["Cannot be imported", "ingres"]);
    let ran = files.import(&format!("{words} --partial"));
    assert_eq!(
        values(&ran, ""),
        [json!({"machine": {"sysctls": {"a": "b"}}})]
    );
    assert!(
        ran.err.contains("block.yaml") && !ran.err.contains("hidden-value"),
        "{ran:?}"
    );
}

#[test]
fn json_patches_are_converted_unless_they_depend_on_the_machine() {
    let files = Files::new(&[
        (
            "ops.yaml",
            "
- {op: add, path: /machine/nodeLabels, value: {}}
- {op: add, path: /machine/nodeLabels/example.test~1rack, value: a}
- {op: add, path: /machine/certSANs/-, value: b}
- {op: add, path: /machine/certSANs/-, value: a}
- {op: remove, path: /cluster/apiServer/admissionControl}",
        ),
        (
            "other.yaml",
            "
- {op: replace, path: /machine/certSANs, value: [c]}
- {op: remove, path: /machine/files/0}
- {op: move, from: /machine/sysctls, path: /machine/sysfs}",
        ),
    ]);
    assert_eq!(
        values(
            &files.import("DIR/ops.yaml --of demo --role controlplane"),
            ""
        ),
        [json!({
            "machine": {"nodeLabels": {"example.test/rack": "a"}, "certSANs": ["b", "a"]},
            "cluster": {"apiServer": {"admissionControl": {"$patch": "delete"}}},
        })]
    );
    assert_fails(
        &files.import("DIR/ops.yaml DIR/other.yaml --of demo"),
        &["/machine/certSANs", "/machine/files/0", "/machine/sysfs"],
    );
}

#[test]
fn utf16_and_crlf_give_the_same_result() {
    let config = format!("{TALCONFIG}patches: ['@p.yaml']\n");
    let texts = [
        ("talconfig.yaml", config.as_str()),
        ("talenv.yaml", "SITE: Zürich\n"),
        (
            "p.yaml",
            "machine:\n  nodeAnnotations:\n    site: ${SITE}\n",
        ),
    ];
    let files = Files::new(&texts);
    let expected = files.import("DIR/talconfig.yaml --public SITE");
    assert_eq!(
        values(&expected, "/machine/nodeAnnotations/site"),
        ["Zürich"; 2]
    );
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        for (name, text) in texts {
            let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            files.write(
                name,
                text.encode_utf16().flat_map(encode).collect::<Vec<_>>(),
            );
        }
        assert_eq!(
            files.import("DIR/talconfig.yaml --public SITE").out,
            expected.out
        );
    }
    files.write("p.yaml", b"\xff\xfem");
    assert_fails(
        &files.import("DIR/talconfig.yaml --public SITE"),
        &["p.yaml"],
    );
}

#[cfg(unix)]
#[test]
fn credentials_and_decrypted_values_appear_only_in_secrets() {
    use std::os::unix::fs::PermissionsExt as _;

    let files = Files::new(&[
        (
            "talconfig.yaml",
            &format!("{TALCONFIG}worker: {{patches: ['@p.yaml']}}"),
        ),
        (
            "talenv.sops.yaml",
            "SITE: ENC[AES256_GCM,data:eA==]\nsops:\n  version: 3\n",
        ),
        (
            "p.yaml",
            "
machine:
  sysctls: {a: b}
  nodeAnnotations: {site: 'at ${SITE}', encoded: '{{ env `SITE` | b64enc }}'}
  env: {API_TOKEN: hidden-2}
  registries: {config: {example.test: {auth: {username: me, password: hidden-3}}}}",
        ),
    ]);
    assert_fails(
        &files.import("DIR/talconfig.yaml --partial"),
        &["talenv.sops.yaml"],
    );
    let sops = std::path::absolute("tests/plugin/import/sops.sh").unwrap();
    std::os::unix::fs::symlink(sops, files.0.path().join("sops")).unwrap();
    assert_eq!(
        objects(&files.import("DIR/talconfig.yaml"))[0]["kind"],
        "Secret"
    );

    let words = "DIR/talconfig.yaml --secrets-file DIR/out.yaml";
    let (ran, path) = (files.import(words), files.0.path().join("out.yaml"));
    assert_eq!(values(&ran, "/machine"), [json!({"sysctls": {"a": "b"}})]);
    let text = std::fs::read_to_string(&path).unwrap();
    for value in ["hidden-1", "aGlkZGVuLTE=", "hidden-2", "hidden-3"] {
        assert!(
            text.contains(value) && !format!("{ran:?}").contains(value),
            "{value}: {ran:?}"
        );
    }
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0);
    assert_fails(&files.import(words), &["out.yaml"]);
}

#[test]
fn request_headers_appear_only_in_secrets() {
    for text in [
        "cluster: {extraManifestHeaders: {Authorization: Basic hidden}}",
        "{apiVersion: v1alpha1, kind: KubeExternalManifestConfig, name: a, url: 'https://a.example', headers: {X-Auth: hidden}}",
    ] {
        let ran = Files::new(&[("p.yaml", text)])
            .import("DIR/p.yaml --of demo --role controlplane --secrets-file DIR/out.yaml");
        assert!(objects(&ran)[0]["spec"]["patchFrom"].is_object(), "{ran:?}");
        assert!(!format!("{ran:?}").contains("hidden"), "{ran:?}");
    }
}

#[test]
fn a_second_import_can_avoid_the_names_of_the_first() {
    let files = Files::new(&[("p.yaml", "machine: {env: {TOKEN: a}}")]);
    let words = "DIR/p.yaml --of demo --role worker";
    let unprefixed = objects(&files.import(words))[1]["metadata"]["name"].to_string();
    assert_ne!(unprefixed, r#""p-worker-secret""#);
    let ran = files.import(&format!("{words} --prefix gpu"));
    assert!(!ran.err.contains("--prefix"), "{ran:?}");
    let [secret, patch] = &objects(&ran)[..] else {
        panic!("{ran:?}")
    };
    for name in [
        &secret["metadata"]["name"],
        &patch["metadata"]["name"],
        &patch["spec"]["patchFrom"]["secretKeyRef"]["name"],
    ] {
        assert_eq!(name, "gpu-p-worker-secret");
    }
    assert_eq!(files.import(&format!("{words} --prefix A_b")).code, 2);
}

#[test]
fn interface_fields_without_a_link_document_are_named() {
    for (version, is_named) in [("v1.13.7", true), ("v1.11.0", false)] {
        let text = format!(
            "{{clusterName: demo, talosVersion: {version}, nodes: [{{hostname: w-1, networkInterfaces: [{{interface: eno1, ignore: true}}]}}]}}"
        );
        let ran = Files::new(&[("talconfig.yaml", &text)]).import("DIR/talconfig.yaml");
        assert_eq!(ran.err.contains("networkInterfaces.ignore"), is_named);
        let kept = values(&ran, "/machine/network/interfaces/0/ignore");
        assert_eq!(kept.is_empty(), is_named, "{ran:?}");
    }
}

#[test]
fn topf_directories_are_read_in_order_and_templates_are_rendered() {
    let files = Files::new(&[
        (
            "topf.yaml",
            "
clusterName: demo
clusterEndpoint: https://192.0.2.10:6443
patchesDir: patches
data: {level: 1}
nodes:
- {host: cp-1, role: control-plane, data: {rack: a}}
- {host: w-1, role: worker, data: {rack: b}}",
        ),
        (
            "patches/all/10-level.yaml.tpl",
            "{{ if eq .Node.Role `worker` }}machine: {sysctls: {a: '{{ .Data.level }}'}}{{ end }}",
        ),
        (
            "patches/all/20/rack.yaml.tpl",
            "machine:\n  nodeLabels:\n    rack: {{ .Node.Data.rack }}",
        ),
        ("patches/all/README.md", "Not a patch."),
        (
            "patches/worker/twice.yml",
            "machine: {sysctls: {a: '2'}}\n---\nmachine: {sysctls: {a: '3'}}",
        ),
        (
            "patches/node/w-1/00-own.yaml",
            "machine: {sysctls: {a: '4'}}",
        ),
    ]);
    let ran = files.import("DIR/topf.yaml --rename cp-1=first");
    assert_eq!(values(&ran, "/machine/sysctls/a"), ["1", "2", "3", "4"]);
    assert_eq!(values(&ran, "/machine/nodeLabels/rack"), ["a", "b"]);
    insta::assert_snapshot!(outline(&ran));
    files.write("patches/all/bad.yaml.tpl", "{{ .Data.missing }}");
    files.write(
        "patches/all/vault.yaml",
        "machine: {env: {A: 'ref+vault://a'}}",
    );
    assert_fails(
        &files.import("DIR/topf.yaml"),
        &[".Data.missing", "vault.yaml"],
    );
}

#[test]
fn omni_patches_keep_their_order_and_machine_sets() {
    let id = "00000000-0000-0000-0000-000000000001";
    let template = "
kind: Machine
name: UUID
install: {disk: /dev/vda}
patches: [{name: Own Value, inline: 'machine: {sysctls: {a: d}}'}]
---
kind: Cluster
name: demo
features: {diskEncryption: true}
patches:
- file: second.yaml
- {idOverride: 100-first, inline: {machine: {sysctls: {a: a}}}}
---
kind: Workers
---
kind: Workers
name: gpu
machines: [UUID]
patches: [{name: drivers, inline: [{machine: {sysctls: {a: c}}}]}]";
    let files = Files::new(&[
        ("t.yaml", &template.replace("UUID", id)),
        ("second.yaml", "machine: {sysctls: {a: b}}"),
    ]);
    assert_fails(
        &files.import("DIR/t.yaml"),
        &[&format!("--rename {id}"), "features.diskEncryption"],
    );
    let ran = files.import(&format!("DIR/t.yaml --rename {id}=w-1"));
    assert_eq!(
        values(&ran, "/machine/sysctls/a"),
        ["a", "a", "b", "b", "c", "d"]
    );
    assert_eq!(values(&ran, "/machine/install/disk"), ["/dev/vda"]);
    insta::assert_snapshot!(outline(&ran));
}

#[test]
fn a_restricted_label_is_imported_for_workers() {
    let config =
        format!("{TALCONFIG}worker: {{nodeLabels: {{node-role.kubernetes.io/worker: a}}}}");
    let ran = Files::new(&[("talconfig.yaml", &config)]).import("DIR/talconfig.yaml");
    assert_eq!(
        values(&ran, "/machine/nodeLabels"),
        [json!({"node-role.kubernetes.io/worker": "a"})]
    );
}

#[test]
fn malformed_talconfigs_are_refused() {
    for (text, field) in [
        ("nodes: [{hostname: a, controlPlane: ture}]", "controlPlane"),
        ("nodes: [{hostname: a}, {hostname: a}]", "hostname"),
        (
            "nodes: [{hostname: a, nameservers: 192.0.2.53}]",
            "nameservers",
        ),
        ("nodes: [{hostname: a}], patches: '@a.yaml'", "patches"),
        (
            "nodes: [{hostname: a}], patches: [{machine: {}}]",
            "patches[0]",
        ),
        ("nodes: [], talosVersion: latest", "talosVersion"),
    ] {
        let text = format!("{{clusterName: demo, {text}}}");
        assert_fails(&ichor_env(&[], "config import -", Some(&text)), &[field]);
    }
}

#[test]
fn rendered_configurations_print_no_credentials() {
    let files = Files::new(&[(
        "all/w-1.yaml",
        "machine: {type: worker, token: hidden-1, env: {TOKEN: hidden-2}, sysctls: {a: b}}",
    )]);
    let words = "--rendered DIR/all --of demo";
    let refused = files.import(words);
    assert_fails(&refused, &["--secrets-file"]);
    let ran = files.import(&format!("{words} --secrets-file DIR/out.yaml"));
    assert_eq!(values(&ran, "/machine"), [json!({"sysctls": {"a": "b"}})]);
    assert!(!format!("{refused:?}{ran:?}").contains("hidden"), "{ran:?}");
    assert_eq!(files.import(&format!("{words} DIR/all/w-1.yaml")).code, 2);
}

#[cfg(unix)]
#[test]
fn base_configurations_are_private_and_a_refused_import_writes_no_file() {
    use std::os::unix::fs::PermissionsExt as _;

    let files = Files::new(&[
        (
            "all/w-1.yaml",
            "machine: {type: worker, ca: {crt: hidden-1}, env: {TOKEN: hidden-2}}",
        ),
        ("used/worker.yaml", ""),
    ]);
    let words = "--rendered DIR/all --of demo --secrets-file DIR/out.yaml --base-dir";
    assert_fails(
        &files.import(&format!("{words} DIR/used")),
        &["worker.yaml already exists"],
    );
    let ran = files.import(&format!("{words} DIR/new"));
    assert!(
        ran.code == 0 && !format!("{ran:?}").contains("hidden"),
        "{ran:?}"
    );
    let path = files.0.path().join("new/worker.yaml");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(std::fs::read_to_string(path).unwrap().contains("hidden-1"));
    for words in ["--rendered DIR/all --partial", "DIR/all/w-1.yaml"] {
        assert_eq!(
            files
                .import(&format!("{words} --of demo --base-dir DIR/b"))
                .code,
            2
        );
    }
}

#[cfg(unix)]
#[test]
fn config_render_writes_private_files_and_overwrites_none() {
    use std::os::unix::fs::PermissionsExt as _;

    let folder = tempfile::tempdir().unwrap();
    let words = format!(
        "config render -f tests/plugin/render/cluster.yaml --base tests/plugin/render --output-dir {}/new",
        folder.path().display()
    );
    let ran = ichor_env(&[], &words, None);
    assert!(
        ran.code == 0 && !format!("{ran:?}").contains("hidden"),
        "{ran:?}"
    );
    let path = folder.path().join("new/w-1.yaml");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let text = std::fs::read_to_string(path).unwrap();
    for part in [
        "hidden",
        "kubelet:v1.36.4",
        "example.test/installer:v1.14.1",
    ] {
        assert!(text.contains(part), "{text}");
    }
    assert_fails(&ichor_env(&[], &words, None), &["w-1.yaml already exists"]);
    let patch = ichor_env(
        &[],
        &format!("{words} -f -"),
        Some("machine: {sysctls: {a: b}}"),
    );
    assert_fails(&patch, &["config import"]);
}

#[test]
fn the_advice_of_config_render_cleans_the_base_of_one_machine() {
    let worker = include_str!("render/worker.yaml");
    let stale = format!("{worker}  sysctls: {{dropped: a}}\n");
    for own in ["base/w-1.yaml", "base/demo-w-1.yaml"] {
        let files = Files::new(&[
            ("base/worker.yaml", worker),
            (own, &stale),
            ("base/w-2.yaml", &stale),
        ]);
        let folder = files.0.path().display();
        let read = |name| std::fs::read_to_string(files.0.path().join(name)).unwrap();
        let render = |base| {
            ichor_env(
                &[],
                &format!(
                    "config render -f tests/plugin/render/cluster.yaml --base {folder}/{base} --output-dir {folder}/from-{base}"
                ),
                None,
            )
        };
        let warnings = render("base").err;
        assert!(read("from-base/w-1.yaml").contains("dropped"), "{own}");

        let advice = warnings
            .lines()
            .find_map(|line| line.strip_prefix("  kubectl ichor "))
            .unwrap();
        let ran = ichor_env(
            &[],
            &advice.replace("--output-dir ", &format!("--output-dir {folder}/")),
            None,
        );
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(!render("clean-base").err.contains("no patch sets"));
        assert!(!read("from-clean-base/w-1.yaml").contains("dropped"));
        assert_eq!(read("clean-base/w-2.yaml"), stale);
    }
}

#[test]
fn config_render_names_the_patches_that_it_does_not_use() {
    let folder = tempfile::tempdir().unwrap();
    let words = format!(
        "config render -f tests/plugin/render/cluster.yaml -f - --base tests/plugin/render --output-dir {}/new",
        folder.path().display()
    );
    let render = |cluster: &str| {
        let patch = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": "tuning"},
            "spec": {"clusterRef": {"name": cluster}, "target": {"machines": ["w-9"]}, "patch": "machine: {sysctls: {a: b}}"},
        });
        ichor_env(&[], &words, Some(&patch.to_string()))
    };
    assert_fails(&render("other"), &["spec.clusterRef.name", "tuning"]);
    let ran = render("demo");
    assert!(
        ran.code == 0 && ran.err.contains("TalosConfigPatch tuning"),
        "{ran:?}"
    );
}

#[test]
fn an_input_whose_settings_are_all_left_out_fails() {
    let files = Files::new(&[("p.yaml", "machine: {kubelet: {image: 'kubelet:v1.36.4'}}")]);
    assert_fails(
        &files.import("DIR/p.yaml --of demo"),
        &["machine.kubelet.image", "no settings"],
    );
}

fn link(address: &str) -> String {
    format!(
        "{{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{{address: {address}/24}}]}}"
    )
}

#[test]
fn a_static_address_is_imported_only_for_one_machine() {
    let files = Files::new(&[
        ("a.yaml", &link("192.0.2.1")),
        ("b.yaml", &link("192.0.2.2")),
    ]);
    for flags in ["", " --role worker", " --machine a --machine b"] {
        let ran = files.import(&format!("DIR/a.yaml --of lab{flags}"));
        assert!(ran.code == 1 && ran.err.contains("FILE=MACHINE"), "{ran:?}");
    }
    assert_eq!(
        files.import("DIR/a.yaml=cp-1 DIR/a.yaml=w-1 --of lab").code,
        1
    );
    let all = objects(&files.import("DIR/a.yaml=cp-1 DIR/b.yaml=w-1 --of lab"));
    let targets: Vec<_> = all
        .iter()
        .map(|patch| &patch["spec"]["target"]["machines"])
        .collect();
    assert_eq!(json!(targets), json!([["cp-1"], ["w-1"]]));
}

#[test]
fn two_files_never_get_one_name_and_a_directory_gains_patches() {
    let text = |key| format!("machine: {{sysctls: {{{key}: '1'}}}}");
    let files = Files::new(&[
        ("a/sysctls.yaml", &text("a")),
        ("b/sysctls.yaml", &text("b")),
    ]);
    let name = |folder| {
        let ran = files.import(&format!("DIR/{folder}/sysctls.yaml --of lab --role worker"));
        objects(&ran)[0]["metadata"]["name"].clone()
    };
    assert!(name("a") == name("a") && name("a") != name("b"));

    files.write("sysctls-worker.yaml", text("c"));
    for (file, code) in [
        ("a/sysctls", 0),
        ("sysctls-worker", 0),
        ("sysctls-worker", 1),
    ] {
        let ran = files.import(&format!(
            "DIR/{file}.yaml --of lab --role worker --output-dir DIR/lab"
        ));
        assert_eq!(ran.code, code, "{ran:?}");
    }
    let lab = files.0.path().join("lab");
    let ran = ichor_env(
        &[("PATH", ichor_git_hosts::kubectl())],
        &format!("check {} -o json", lab.display()),
        None,
    );
    let report: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(
        (ran.code, &report["objects"], &report["findings"]),
        (0, &json!(3), &json!([])),
        "{ran:?}"
    );
}

#[test]
fn a_directory_gains_further_inputs_with_the_same_name_in_their_order() {
    let files = Files::new(&[("p.yaml", "machine: {sysctls: {a: '1'}}")]);
    let flags = "--of lab --role worker --output-dir DIR/lab";
    assert_eq!(files.import(&format!("DIR/p.yaml {flags}")).code, 0);
    let lab = files.0.path().join("lab");
    std::fs::remove_file(lab.join("kustomization.yaml")).unwrap();
    let listing = "# Mine\nresources:\n- namespace.yaml\n- cluster.yaml\n- patches/p-worker.yaml\n";
    files.write("lab/kustomization.yml", format!("{listing}---\n"));
    for (key, prefix, code) in [("b", "", 0), ("b", "", 1), ("b", " --prefix new", 0)] {
        files.write("p.yaml", format!("machine: {{sysctls: {{{key}: '2'}}}}"));
        let ran = files.import(&format!("DIR/p.yaml {flags}{prefix}"));
        assert_eq!(ran.code, code, "{ran:?}");
    }
    let read = |file: &str| std::fs::read_to_string(lab.join(file)).unwrap();
    assert_eq!(
        read("kustomization.yml"),
        format!("{listing}- patches/p-worker-2.yaml\n- patches/new-p-worker.yaml\n---\n")
    );
    assert!(read("patches/p-worker-2.yaml").contains("priority: -99"));
    assert!(read("patches/new-p-worker.yaml").contains("priority: -98"));
}

#[test]
fn a_partial_import_keeps_the_valid_certificate_names() {
    let files = Files::new(&[("p.yaml", "machine: {certSANs: [192.0.2.10, 10.96.0.0/16]}")]);
    let ran = files.import("DIR/p.yaml --of lab --role worker");
    assert!(
        ran.code == 1 && ran.err.contains("unlike item 2"),
        "{ran:?}"
    );
    let ran = files.import("DIR/p.yaml --of lab --role worker --partial");
    assert!(
        ran.out.contains("192.0.2.10") && !ran.out.contains("10.96"),
        "{ran:?}"
    );
}

#[test]
fn an_oversized_talconfig_is_not_called_a_patch() {
    let text = format!(
        "clusterName: lab\nnodes: []\n#{}",
        "a".repeat(ichor_api::config_patch::PATCH_LIMIT)
    );
    let ran = Files::new(&[("talconfig.yaml", &text)]).import("DIR/talconfig.yaml");
    assert!(
        ran.code == 1 && ran.err.contains("the file exceeds"),
        "{ran:?}"
    );
}
