//! Tests of the exact text that each edit produces.

use serde_json::json;

use super::*;

const FILE: &str = "\
# machines of demo
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata: {name: m1, namespace: default}
spec:
  role: worker
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: m2   # the spare one
spec:
    clusterRef: {name: demo}
    approved: false  # until Monday
    patch: | # by hand
      a: 1

    address: '10.0.0.2'
";

fn set(text: &str, document: usize, path: &[&str], value: Value) -> Option<String> {
    File::read(text).unwrap().set(document, path, &value)
}

#[test]
fn field_is_set_in_place_and_keeps_its_style() {
    let allow = "ichor.maesh.dev/allow-delete";
    for (document, path, value, from, to) in [
        (
            1,
            &["spec", "approved"][..],
            json!(true),
            "false  #",
            "true  #",
        ),
        (
            1,
            &["spec", "address"],
            json!("a'b"),
            "'10.0.0.2'",
            "'a''b'",
        ),
        (
            1,
            &["spec", "patch"],
            json!("b: 2\n\nc: 3\n"),
            "a: 1\n",
            "b: 2\n\n      c: 3\n",
        ),
        (
            1,
            &["spec", "role"],
            json!("yes"),
            "'10.0.0.2'\n",
            "'10.0.0.2'\n    role: \"yes\"\n",
        ),
        (
            0,
            &["spec", "role"],
            json!("a\nb\n"),
            " worker\n",
            " |\n    a\n    b\n",
        ),
        (
            0,
            &["metadata", "annotations", allow],
            json!("true"),
            "default}",
            "default, annotations: {ichor.maesh.dev/allow-delete: \"true\"}}",
        ),
        (
            1,
            &["metadata", "annotations", allow],
            json!("true"),
            "# the spare one\n",
            "# the spare one\n  annotations:\n    ichor.maesh.dev/allow-delete: \"true\"\n",
        ),
    ] {
        let wanted = FILE.replacen(from, to, 1);
        assert_eq!(set(FILE, document, path, value.clone()).unwrap(), wanted);
        let windows = set(&FILE.replace('\n', "\r\n"), document, path, value).unwrap();
        assert_eq!(windows, wanted.replace('\n', "\r\n"));
    }
}

#[test]
fn empty_values_are_filled_and_json_stays_json() {
    let path = &["a", "b"];
    for (text, wanted) in [
        ("a:\nc: 1\n", "a: {b: x}\nc: 1\n"),
        ("a: ~ # why\n", "a: {b: x} # why\n"),
        ("a: {}\n", "a: {b: x}\n"),
        ("a:\n  c: 1", "a:\n  c: 1\n  b: x\n"),
        ("{\"a\": {\"c\": 1}}", "{\"a\": {\"c\": 1, \"b\": \"x\"}}"),
    ] {
        assert_eq!(set(text, 0, path, json!("x")).as_deref(), Some(wanted));
    }
    assert_eq!(set("x: &x {b: 1}\na: *x\n", 0, path, json!("x")), None);
    assert_eq!(set("a: text\n", 0, path, json!("x")), None);
    let has_no_object = |file: File<'_>| file.values().len() == 1 && file.find(None) == Some(0);
    assert!(File::read("a: {{ x }}\n").is_none_or(has_no_object));
}

#[test]
fn list_item_is_added_and_removed_with_its_line() {
    let block = "resources: # all\n  - a.yaml # first\n  - ./b.yaml\n";
    let flow = "resources: [a.yaml, b.yaml]\n";
    let listed = |text: &str, entry: &str, there: bool| {
        let file = File::read(text)?;
        if there {
            return file.with_item(0, &["resources"], entry);
        }
        let values = file.values();
        let list = values[0]["resources"].as_array()?;
        let index = list.iter().position(|listed| *listed == item(entry))?;
        file.without_item(0, &["resources"], index)
    };
    assert_eq!(
        listed(block, "a.yaml", false).unwrap(),
        block.replace("  - a.yaml # first\n", "")
    );
    assert_eq!(
        listed(block, "./b.yaml", false).unwrap(),
        block.replace("  - ./b.yaml\n", "")
    );
    assert_eq!(
        listed(block, "c.yaml", true).unwrap(),
        format!("{block}  - c.yaml\n")
    );
    assert_eq!(
        listed(flow, "a.yaml", false).unwrap(),
        "resources: [b.yaml]\n"
    );
    assert_eq!(
        listed(flow, "b.yaml", false).unwrap(),
        "resources: [a.yaml]\n"
    );
    assert_eq!(
        listed(flow, "c", true).unwrap(),
        "resources: [a.yaml, b.yaml, c]\n"
    );
    assert_eq!(
        listed("namespace: a\n", "c", true).unwrap(),
        "namespace: a\nresources:\n- c\n"
    );
    assert_eq!(listed(flow, "c.yaml", false), None);
    let long = "resources:\n  - a\n  - |-\n    b\n    c\n  - {e: f}\nd: 1\n";
    assert_eq!(
        listed(long, "b\nc", false).unwrap(),
        "resources:\n  - a\n  - {e: f}\nd: 1\n"
    );
    let map = "{\"e\":\"f\"}";
    assert_eq!(
        listed(long, map, false).unwrap(),
        long.replace("  - {e: f}\n", "")
    );
    assert_eq!(
        listed("a: 1\n", map, true).unwrap(),
        "a: 1\nresources:\n- e: f\n"
    );
}

#[test]
fn the_only_item_leaves_an_empty_list() {
    for (text, expected) in [
        ("a: # all\n  - x # one\nb: 1\n", "a: [] # all\nb: 1\n"),
        ("a: [x,]\n", "a: []\n"),
        ("a:\n-\n  x: 1\n", "a: []\n"),
    ] {
        let edited = File::read(text).unwrap().without_item(0, &["a"], 0);
        assert_eq!(edited.as_deref(), Some(expected));
    }
}

#[test]
fn a_shared_scalar_is_written_out_before_it_changes() {
    let text = "a: &x false # why\nb: *x\nc: [*x]\n";
    for (key, expected) in [
        ("a", "a: true # why\nb: false\nc: [false]\n"),
        ("b", "a: &x false # why\nb: true\nc: [*x]\n"),
    ] {
        assert_eq!(set(text, 0, &[key], json!(true)), None);
        let own = File::read(text).unwrap().unshared(0, &[key]).unwrap();
        assert_eq!(set(&own, 0, &[key], json!(true)).unwrap(), expected);
    }
}

#[test]
fn oversized_input_is_refused_without_expanding_it() {
    let bomb = |first: &str| {
        let level = |n: usize| format!("- &a{n} [{}]", format!("*a{}, ", n - 1).repeat(30));
        let levels: Vec<_> = (1..20).map(level).collect();
        format!("- &a0 {first}\n{}", levels.join("\n"))
    };
    for (text, limit) in [
        ("#".repeat(limits::SIZE + 1), limits::Error::Size),
        (bomb(&"x".repeat(2000)), limits::Error::Size),
        (bomb("x"), limits::Error::Values),
        ("- ".repeat(200), limits::Error::Depth),
        ("&a [*a]".to_owned(), limits::Error::Depth),
    ] {
        assert_eq!(limits::check(&text), Err(limit));
        assert!(File::read(&text).is_none());
    }
}
