//! Checks that the tests have one fake Kubernetes API.

use ichor_bed::assets::workspace_root;

/// A server needs a `Status` to report that an object is missing, so a file that writes one is the
/// beginning of another fake. Tests get theirs from `Failure`.
#[test]
fn only_the_fake_api_and_the_proxy_write_a_kubernetes_status() {
    let status = regex::Regex::new(r#""kind":\s*"Status""#).unwrap();
    let allowed = [
        "tests/support/fake-kubernetes",
        "tests/support/bed/src/proxy.rs",
    ];
    let root = workspace_root();
    let mut paths =
        Vec::from(["agent", "crates", "plugin", "tests", "webhook"].map(|p| root.join(p)));
    let mut writers = Vec::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && status.is_match(&std::fs::read_to_string(&path).unwrap())
        {
            writers.push(path);
        }
    }
    assert!(!writers.is_empty(), "the pattern matches nothing");
    writers.retain(|path| {
        !allowed
            .iter()
            .any(|place| path.starts_with(root.join(place)))
    });
    assert!(
        writers.is_empty(),
        "use ichor-fake-kubernetes in {writers:?}"
    );
}
