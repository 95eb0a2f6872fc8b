//! topf's templates.

use serde_json::json;

use crate::support::{Files, Outcome};

const TOPF: &str = "
clusterName: demo
clusterEndpoint: https://192.0.2.1:6443
talosVersion: v1.14.1
schematicId: '@schematic.yaml'
data: {list: [b, a, b], count: 7, map: {z: 1, a: '2'}}
nodes:
- {host: cp-1, role: control-plane}
- {host: w-1, role: worker}";

fn import(config: &str, schematic: &str, template: &str) -> Outcome {
    Files::new(&[
        ("topf.yaml", config),
        ("schematic.yaml", schematic),
        ("all/a.yaml.tpl", template),
    ])
    .import("topf.yaml")
}

fn annotate(schematic: &str, template: &str) -> Outcome {
    import(
        TOPF,
        schematic,
        &format!("machine:\n  nodeAnnotations:\n    a: |-\n      {template}\n"),
    )
}

#[track_caller]
fn assert_renders(schematic: &str, template: &str, expected: &str) {
    let patches = annotate(schematic, template).patches();
    assert_eq!(
        patches[0].1[0]["machine"]["nodeAnnotations"]["a"], expected,
        "{template}"
    );
}

#[test]
fn a_template_chooses_the_form_by_the_version_of_each_node() {
    let template = r#"
{{- $version := .Node.RuntimeData.TalosVersion | default .TalosVersion }}
{{- if semverCompare ">=1.14.0-0" $version }}
{apiVersion: v1alpha1, kind: SysctlConfig, params: {a: b}}
{{- else }}
machine: {sysctls: {a: b}}
{{- end }}"#;
    let new = vec![json!({"apiVersion": "v1alpha1", "kind": "SysctlConfig", "params": {"a": "b"}})];
    assert_eq!(
        import(TOPF, "", template).patches(),
        [
            (json!({"role": "controlplane"}), new.clone()),
            (json!({"role": "worker"}), new.clone())
        ]
    );
    let config = format!("{TOPF}\n- {{host: w-2, role: worker, talosVersion: 1.13.7}}");
    assert_eq!(
        import(&config, "", template).patches()[1..],
        [
            (json!({"machines": ["w-1"]}), new),
            (
                json!({"machines": ["w-2"]}),
                vec![json!({"machine": {"sysctls": {"a": "b"}}})]
            ),
        ]
    );
}

#[test]
fn the_context_has_the_fields_of_topf() {
    for (template, expected) in [
        (
            "{{ .TalosVersion }} {{ .Node.RuntimeData.TalosVersion }}",
            "v1.14.1 1.14.1",
        ),
        (
            "a{{ .Node.TalosVersion }}{{ .Node.Platform }}{{ .KubernetesVersion }}",
            "a",
        ),
        (
            "{{ .Node.SecureBoot }} {{ .Node.RuntimeData.Stage }}",
            "false running",
        ),
        (
            "{{ .Node.Endpoint }} {{ .Node.RuntimeData.SchematicID | trunc 4 }}",
            "cp-1 3765",
        ),
    ] {
        assert_renders("customization: {}", template, expected);
    }
    // Only the machine knows its version, if the files do not name it.
    let config = TOPF.replace("talosVersion: v1.14.1", "");
    import(&config, "", "{{ .Node.RuntimeData.TalosVersion }}").assert_fails(&["has no value"]);
}

#[test]
fn a_function_cannot_hide_a_reference_to_a_secret() {
    let config = TOPF.replace("count: 7", "a: 'ref+vault://hidden', b: 'op://hidden'");
    for expression in [
        "index .Data `a` | b64enc",
        ".Data.b | b64enc",
        ".Data.b | quote",
    ] {
        let template = format!("machine:\n  env:\n    A: {{{{ {expression} }}}}");
        let outcome = import(&config, "", &template);
        outcome.assert_fails(&["secret manager"]);
        assert!(!outcome.messages.contains("hidden"));
    }
}

#[test]
fn versions_are_compared_as_in_sprig() {
    for (constraints, version, expected) in [
        (">= 1.14.0-0", "v1.15.0-alpha.1", true),
        (">=1.14.0", "v1.15.0-alpha.1", false),
        (">=1.13, <1.14", "1.13.7", true),
        (">1.13", "1.13.7", false),
        ("~1.12.0 || 1.13.x", "1.13.7", true),
        ("^1.14", "1.13.7", false),
    ] {
        assert_renders(
            "",
            &format!("{{{{ semverCompare `{constraints}` `{version}` }}}}"),
            &expected.to_string(),
        );
    }
}

#[test]
fn sprig_functions_and_assignments_are_rendered() {
    for (template, expected) in [
        (
            "{{ len .Data.list }} {{ has `a` .Data.list }} {{ has `7` (list 7) }}",
            "3 true false",
        ),
        (
            "{{ coalesce .Node.TalosVersion `` .TalosVersion }}",
            "v1.14.1",
        ),
        (
            "{{ $n := 0 }}{{ range until 4 }}{{ $n = add $n . }}{{ end }}{{ $n }}",
            "6",
        ),
        (
            "{{ gt .Data.count 10 }} {{ div (mul .Data.count 3) 2 }}",
            "false 10",
        ),
        (
            "{{ append .Data.list `c` | uniq | sortAlpha | join `,` }}",
            "a,b,c",
        ),
        (
            "{{ (split `.` `a.b`)._1 }} {{ get (dict `a` 1) `a` | squote }}",
            "b '1'",
        ),
        (
            "{{ toJson .Data.map }} {{ toYaml .Data.count }}",
            r#"{"a":"2","z":1} 7"#,
        ),
        (
            "{{ regexReplaceAll `^v(.+)\\..*` .TalosVersion `${1}` }} {{ regexFind `[0-9]+$` `w-12` }} {{ regexMatch `^w` `cp` }} {{ trunc -2 `abc` }}",
            "1.14 12 false bc",
        ),
    ] {
        assert_renders("", template, expected);
    }
}

#[test]
fn schematic_ids_are_those_of_the_image_factory() {
    for (schematic, id) in [
        (
            "customization: {}",
            "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba",
        ),
        (
            "customization: {systemExtensions: {officialExtensions: [siderolabs/iscsi-tools, siderolabs/util-linux-tools]}}",
            "613e1592b2da41ae5e265e8789429f22e121aab91cb4deb6bc3c0b6262961245",
        ),
    ] {
        assert_renders(schematic, "{{ .SchematicID }}", id);
    }
    annotate(
        "{customization: {}, overlay: {name: a}}",
        "{{ .SchematicID }}",
    )
    .assert_fails(&[".SchematicID", "--rendered"]);
}

#[test]
fn an_unsupported_template_names_the_way_out() {
    for template in [
        "{{ now }}",
        "{{ div 1 0 }}",
        "{{ lt `10` `9` }}",
        "{{ semverCompare `1.13 - 1.14` `1.13.1` }}",
        "{{ $a := list 1 }}{{ range until 99 }}{{ $a = concat $a $a }}{{ end }}",
        "{{ $a := 1 }}{{ range until 999 }}{{ $a = list $a }}{{ end }}",
    ] {
        annotate("", template).assert_fails(&["--rendered"]);
    }
}
