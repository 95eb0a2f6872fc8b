//! A mock Git host for tests. It serves a bare repository over HTTPS on the loopback address,
//! with the pull request API of GitHub, GitLab or Gitea.
//!
//! If `git` itself fails, the mock panics.

mod repository;
mod requests;
mod server;

pub use repository::{NAME, Pull, Repository};
pub use server::{Asked, Reply, Server, State, certificates, git_config};

/// The Git host to imitate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// GitHub Enterprise Server.
    GitHub,
    /// GitLab.
    GitLab,
    /// Gitea, and Forgejo.
    Gitea,
}

/// The directory of the kubectl binary that the end-to-end tests' control plane uses.
pub fn kubectl() -> &'static str {
    static FOLDER: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    FOLDER.get_or_init(|| {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../go/build.sh");
        let built = std::process::Command::new(script)
            .arg("control-plane")
            .output();
        match built {
            Ok(built) if built.status.success() => {
                String::from_utf8_lossy(&built.stdout).trim().to_owned()
            }
            other => panic!("cannot build kubectl: {other:?}"),
        }
    })
}
