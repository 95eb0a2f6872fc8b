//! Runs the plugin against the fake API server. No agent runs: a test of a command that waits for
//! the agent belongs in the simulation.

pub mod cluster;
pub mod server;

use kubectl_ichor::internal::{Env, Io};

pub use self::server::{Cluster, refusal, response, status};

/// The exit code and output of a plugin run.
#[derive(Debug)]
pub struct Ran {
    pub code: u8,
    pub out: String,
    pub err: String,
}

/// Runs the plugin with a kubeconfig for `cluster`. `answer` is the terminal input, or `None` to run
/// without a terminal.
pub fn ichor_asked(cluster: &Cluster, words: &str, answer: Option<&str>) -> Ran {
    ichor_env(&[("KUBECONFIG", cluster.kubeconfig())], words, answer)
}

pub fn ichor(cluster: &Cluster, words: &str) -> Ran {
    ichor_asked(cluster, words, None)
}

pub fn ichor_env(vars: &[(&str, &str)], words: &str, answer: Option<&str>) -> Ran {
    let input = answer.map(|a| format!("{a}\n")).unwrap_or_default();
    run(&env(vars), words, &input, |io| {
        io.in_is_terminal = answer.is_some();
        io.err_is_terminal = answer.is_some();
    })
}

/// An environment with `vars` and without an Image Factory.
pub fn env(vars: &[(&str, &str)]) -> Env {
    let vars = [("ICHOR_FACTORY", "none")].iter().chain(vars);
    Env {
        vars: vars
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect(),
    }
}

/// Runs the plugin with `input` on stdin. `configure` can make its streams terminals.
pub fn run(env: &Env, words: &str, input: &str, configure: impl FnOnce(&mut Io<'_>) + Send) -> Ran {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let args = std::iter::once("/usr/bin/kubectl-ichor")
        .chain(words.split_whitespace())
        .map(Into::into)
        .collect();
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let run = || {
        let mut io = Io::new(&mut out, &mut err, input.as_bytes());
        configure(&mut io);
        kubectl_ichor::run(args, env, &mut io)
    };
    // The program's main thread has this stack. An unoptimized override exceeds a test's 2 MiB.
    let code = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        thread.spawn_scoped(scope, run).unwrap().join().unwrap()
    });
    Ran {
        code,
        out: String::from_utf8(out).unwrap(),
        err: String::from_utf8(err).unwrap(),
    }
}

/// A kubeconfig with a single context, `one`, for `url`. `extra` is added to the cluster entry.
pub fn kubeconfig(url: &str, extra: &str) -> String {
    // Without a CA bundle, even an empty one, each run would parse the host's certificates.
    let extra = format!("    certificate-authority-data: Cg==\n{extra}");
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: one\nclusters:\n- name: c-one\n  cluster:\n    server: {url}\n{extra}users:\n- name: u-one\n  user:\n    token: token-one\ncontexts:\n- name: one\n  context:\n    cluster: c-one\n    user: u-one\n    namespace: default\n"
    )
}
