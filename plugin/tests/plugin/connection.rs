//! Tests how the plugin chooses its API server, credentials and proxy.

use std::io::{Read as _, Write as _};

use ichor_fake_kubernetes::objects::{cluster, patched};
use serde_json::json;

use crate::support::{Cluster, ichor_env, kubeconfig};

struct Files {
    folder: tempfile::TempDir,
}

impl Files {
    fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn write(&self, name: &str, text: &str) -> String {
        let file = self.folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        file.to_str().unwrap().to_owned()
    }
}

fn two(one: &Cluster, other: &Cluster) -> String {
    format!(
        "{}- name: two\n  context:\n    cluster: c-two\n    user: u-one\n    namespace: elsewhere\n",
        kubeconfig(&one.listener.url, "").replace(
            "users:",
            &format!(
                "- name: c-two\n  cluster:\n    server: {}\nusers:",
                other.listener.url
            )
        )
    )
}

/// The values of a header, which every request must have alike.
fn header(server: &Cluster, name: &str) -> Vec<String> {
    let values = |request: &http::Request<_>| {
        let values = request.headers().get_all(name).iter();
        values
            .map(|value| value.to_str().unwrap().to_owned())
            .collect()
    };
    let mut all: Vec<Vec<String>> = server.sent("").iter().map(values).collect();
    all.dedup();
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

#[test]
fn requests_use_the_selected_context_and_its_namespace() {
    let (one, other) = (Cluster::empty(), Cluster::empty());
    let files = Files::new();
    let file = files.write("config", &two(&one, &other));
    for namespace in ["elsewhere", "third"] {
        let fields = json!({"metadata": {"namespace": namespace}});
        other.api.put(patched(cluster("demo"), fields));
    }
    let ran = ichor_env(&[("KUBECONFIG", &file)], "status --context two", None);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(one.sent("").is_empty());
    let stays_in = |namespace| {
        let expected = other.sent(&format!(
            "/namespaces/({namespace}/|ichor-system/leases/ichor-agent$)"
        ));
        let all = std::mem::take(&mut *other.api.requests());
        assert!(all.len() > 1 && all.len() == expected.len(), "{all:?}");
    };
    stays_in("elsewhere");
    ichor_env(
        &[("KUBECONFIG", &file)],
        "status --context two -n third",
        None,
    );
    stays_in("third");
    let ran = ichor_env(&[("KUBECONFIG", &file)], "status --context three", None);
    assert_eq!(ran.code, 1);
    assert!(
        ran.err.contains("\"three\"") && ran.err.contains("one, two"),
        "{}",
        ran.err
    );
}

#[test]
fn kubeconfig_files_are_merged_and_the_first_wins() {
    let (one, other) = (Cluster::empty(), Cluster::empty());
    let files = Files::new();
    let first = files.write(
        "first",
        "apiVersion: v1\nkind: Config\ncurrent-context: one\n",
    );
    let second = files.write("second", &kubeconfig(&one.listener.url, ""));
    let third = files.write("third", &kubeconfig(&other.listener.url, ""));
    let missing = format!("{first}.missing");
    let list = std::env::join_paths([&first, &missing, &second, &third]).unwrap();
    let ran = ichor_env(&[("KUBECONFIG", list.to_str().unwrap())], "version", None);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!one.sent("").is_empty() && other.sent("").is_empty());
    // The flag overrides the variable, and its file must exist.
    let ran = ichor_env(
        &[("KUBECONFIG", &second)],
        &format!("version --kubeconfig {third}"),
        None,
    );
    assert_eq!((ran.code, other.sent("").is_empty()), (0, false));
    assert_eq!(
        ichor_env(
            &[("KUBECONFIG", &second)],
            &format!("version --kubeconfig {missing}"),
            None
        )
        .code,
        1
    );
}

#[test]
fn home_kubeconfig_is_the_last_fallback() {
    let server = Cluster::empty();
    let files = Files::new();
    std::fs::create_dir(files.folder.path().join(".kube")).unwrap();
    files.write(".kube/config", &kubeconfig(&server.listener.url, ""));
    let home = files.folder.path().to_str().unwrap();
    assert_eq!(ichor_env(&[("HOME", home)], "version", None).code, 0);
    let ran = ichor_env(
        &[
            ("HOME", "/nonexistent"),
            ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
            ("KUBERNETES_SERVICE_PORT", "1"),
        ],
        "version",
        None,
    );
    assert_eq!(ran.code, 1);
    assert!(ran.err.contains("/nonexistent/.kube/config"), "{}", ran.err);
}

#[test]
fn impersonation_is_sent_with_every_request() {
    let server = Cluster::empty();
    let files = Files::new();
    let file = files.write("config", &kubeconfig(&server.listener.url, ""));
    ichor_env(
        &[("KUBECONFIG", &file)],
        "version --as alice --as-group g1 --as-group g2 --as-uid 7 --as-user-extra reason=x",
        None,
    );
    assert_eq!(server.sent("").len(), 2);
    assert_eq!(header(&server, "impersonate-user"), ["alice"]);
    assert_eq!(header(&server, "impersonate-group"), ["g1", "g2"]);
    assert_eq!(header(&server, "impersonate-uid"), ["7"]);
    assert_eq!(header(&server, "impersonate-extra-reason"), ["x"]);
    assert_eq!(header(&server, "authorization"), ["Bearer token-one"]);
}

#[test]
fn flags_override_the_kubeconfig_and_work_without_one() {
    let (one, other) = (Cluster::empty(), Cluster::empty());
    let files = Files::new();
    let file = files.write("config", &kubeconfig(&one.listener.url, ""));
    let words = format!("version --server {} --token t2", other.listener.url);
    assert_eq!(ichor_env(&[("KUBECONFIG", &file)], &words, None).code, 0);
    assert!(one.sent("").is_empty());
    assert_eq!(header(&other, "authorization"), ["Bearer t2"]);
    assert_eq!(ichor_env(&[], &words, None).code, 0);
}

/// Starts a fake HTTP proxy. Returns its URL and a channel of the request lines it receives.
fn proxy() -> (String, std::sync::mpsc::Receiver<String>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (tell, told) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = stream;
            let mut head = [0; 2048];
            let read = stream.read(&mut head).unwrap_or(0);
            let _ = tell.send(
                String::from_utf8_lossy(&head[..read])
                    .lines()
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            );
            let _ = stream.write_all(b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n");
        }
    });
    (url, told)
}

#[test]
fn kubeconfig_proxy_overrides_the_environment() {
    let (url, told) = proxy();
    let files = Files::new();
    let file = files.write(
        "config",
        &kubeconfig(
            "https://api.example.invalid:6443",
            &format!("    proxy-url: {url}\n"),
        ),
    );
    let ran = ichor_env(
        &[
            ("KUBECONFIG", &file),
            ("HTTPS_PROXY", "http://127.0.0.1:1"),
            ("NO_PROXY", "*"),
        ],
        "version --request-timeout 5s",
        None,
    );
    assert_eq!(ran.code, 1);
    let asked = told
        .recv_timeout(std::time::Duration::from_secs(30))
        .unwrap();
    assert_eq!(asked, "CONNECT api.example.invalid:6443 HTTP/1.1");
}

#[cfg(unix)]
fn exec_config(files: &Files, server: &Cluster, script: &str, more: &str) -> String {
    use std::os::unix::fs::PermissionsExt as _;
    let plugin = files.write("plugin.sh", &format!("#!/bin/sh\n{script}\n"));
    std::fs::set_permissions(&plugin, std::fs::Permissions::from_mode(0o755)).unwrap();
    let user = format!(
        "    exec:\n      apiVersion: client.authentication.k8s.io/v1\n      command: {plugin}\n      provideClusterInfo: true\n      interactiveMode: IfAvailable\n{more}"
    );
    files.write(
        "config",
        &kubeconfig(&server.listener.url, "").replace("    token: token-one\n", &user),
    )
}

#[cfg(unix)]
#[test]
fn credential_plugins_receive_cluster_info() {
    let server = Cluster::empty();
    let files = Files::new();
    let script = r#"case "$KUBERNETES_EXEC_INFO" in *'"server"'*) token=knows-the-cluster;; *) token=does-not;; esac
echo "{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\"status\":{\"token\":\"$token\"}}""#;
    let file = exec_config(&files, &server, script, "");
    let ran = ichor_env(&[("KUBECONFIG", &file)], "version", None);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(
        header(&server, "authorization"),
        ["Bearer knows-the-cluster"]
    );
}

#[cfg(unix)]
#[test]
fn static_token_skips_the_credential_plugin() {
    let server = Cluster::empty();
    let files = Files::new();
    let file = exec_config(&files, &server, "exit 1", "    token: static\n");
    let ran = ichor_env(&[("KUBECONFIG", &file)], "version", None);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(header(&server, "authorization"), ["Bearer static"]);
}

#[cfg(unix)]
#[test]
fn interactive_credential_plugin_requires_a_terminal() {
    let server = Cluster::empty();
    let files = Files::new();
    let file = exec_config(&files, &server, "read answer; exit 1", "");
    let text = std::fs::read_to_string(&file)
        .unwrap()
        .replace("IfAvailable", "Always");
    std::fs::write(&file, text).unwrap();
    let ran = ichor_env(&[("KUBECONFIG", &file)], "version", None);
    assert_eq!(ran.code, 1);
    assert!(ran.err.contains("interactiveMode: Always"), "{}", ran.err);
}

#[test]
fn a_repeated_key_in_a_kubeconfig_is_named_by_its_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "current-context: a\ncurrent-context: b\n").unwrap();
    let ran = ichor_env(
        &[("KUBECONFIG", file.path().to_str().unwrap())],
        "status",
        None,
    );
    assert!(ran.err.contains("the key at line 2 is repeated"), "{ran:?}");
}
