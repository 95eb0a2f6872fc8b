//! Finds or builds the programs that a test cluster runs.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::error::{BedError, Result};

/// The location of the control plane binaries.
#[derive(Clone, Debug)]
pub struct ControlPlanePrograms {
    dir: PathBuf,
}

impl ControlPlanePrograms {
    /// Finds the binaries, or runs the build script to download or build them, which can take
    /// minutes. Reports each line to `progress`. The script honors `KUBEBUILDER_ASSETS`.
    pub async fn find(progress: impl Fn(&str)) -> Result<Self> {
        let dir = build_script("control-plane", progress).await?;
        Ok(Self { dir })
    }

    /// The directory that contains the binaries.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// etcd.
    pub fn etcd(&self) -> PathBuf {
        self.dir.join("etcd")
    }

    /// kube-apiserver.
    pub fn api_server(&self) -> PathBuf {
        self.dir.join("kube-apiserver")
    }

    /// kube-controller-manager.
    pub fn controller_manager(&self) -> PathBuf {
        self.dir.join("kube-controller-manager")
    }

    /// kubectl.
    pub fn kubectl(&self) -> PathBuf {
        self.dir.join("kubectl")
    }
}

/// The root of the checkout that this was compiled from.
pub fn workspace_root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(3).unwrap_or(manifest).to_owned()
}

/// Runs `tests/support/go/build.sh WHAT` and returns the path that it prints. `ICHOR_GO_BUILD`
/// names another script.
pub async fn build_script(what: &str, progress: impl Fn(&str)) -> Result<PathBuf> {
    let script = std::env::var_os("ICHOR_GO_BUILD").map_or_else(
        || workspace_root().join("tests/support/go/build.sh"),
        PathBuf::from,
    );
    run_script(&script, what, progress).await
}

/// Runs `tests/support/go/build-gitops.sh WHAT` (`gitea`, `argocd` or `flux`) and returns the
/// folder that it prints.
pub async fn build_gitops(what: &str, progress: impl Fn(&str)) -> Result<PathBuf> {
    let script = workspace_root().join("tests/support/go/build-gitops.sh");
    run_script(&script, what, progress).await
}

/// Finds a program on `PATH`.
///
/// Errors: the program is not installed. The message includes `wanted_for`.
pub fn installed(program: &str, wanted_for: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .map(|folder| folder.join(program))
        .find(|candidate| candidate.is_file())
        .ok_or_else(|| {
            BedError::Refused(format!(
                "{program} is not installed: {wanted_for}; install it, or put it on the PATH"
            ))
        })
}

async fn run_script(script: &Path, what: &str, progress: impl Fn(&str)) -> Result<PathBuf> {
    let mut command = tokio::process::Command::new("bash");
    command.arg(script).arg(what);
    let output = stream(command, progress)
        .await
        .map_err(|e| BedError::io(format!("failed to run {}", script.display()), e))?;
    match output {
        Some(path) if !path.is_empty() => Ok(PathBuf::from(path)),
        _ => Err(BedError::Build(format!(
            "{what} (see the lines above, or run {} {what})",
            script.display()
        ))),
    }
}

/// Like [`own_program`], but uses a binary in the running program's directory without running cargo.
pub async fn sibling_program(
    package: &str,
    override_by: &str,
    progress: impl Fn(&str),
) -> Result<PathBuf> {
    let sibling = profile_dir()?.join(package);
    if std::env::var_os(override_by).is_none() && sibling.is_file() {
        return Ok(sibling);
    }
    own_program(package, override_by, progress).await
}

/// Builds one of this workspace's binaries with the running program's profile.
///
/// Always runs cargo, so that a test never uses a stale binary. `override_by` names an environment
/// variable with the path of a prebuilt binary to use instead.
pub async fn own_program(
    package: &str,
    override_by: &str,
    progress: impl Fn(&str),
) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(override_by) {
        return Ok(PathBuf::from(path));
    }
    let profile_dir = profile_dir()?;
    let mut command =
        tokio::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Use `--workspace` like the Makefile, or cargo rebuilds everything with other features.
    command
        .current_dir(workspace_root())
        .args(["build", "--workspace", "--bin", package, "--target-dir"])
        .arg(profile_dir.parent().unwrap_or(&profile_dir));
    match profile_dir.file_name().and_then(|n| n.to_str()) {
        Some("debug") | None => {}
        Some("release") => {
            command.arg("--release");
        }
        Some(other) => {
            command.args(["--profile", other]);
        }
    }
    // `cargo run` and `cargo test` set these for this package. They would trigger a rebuild.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|n| n.starts_with("CARGO_PKG_") || n == "CARGO_MANIFEST_DIR")
        {
            command.env_remove(name);
        }
    }
    let built = stream(command, progress)
        .await
        .map_err(|e| BedError::io(format!("failed to run cargo build for {package}"), e))?;
    let path = profile_dir.join(package);
    if built.is_none() || !path.is_file() {
        return Err(BedError::Build(format!(
            "{package} (see the lines above, or run cargo build --package {package})"
        )));
    }
    Ok(path)
}

/// `target/<profile>` of the running program.
pub fn profile_dir() -> Result<PathBuf> {
    let exe = std::env::current_exe()
        .map_err(|e| BedError::io("failed to find the running program's path", e))?;
    let dir = exe.parent().unwrap_or(Path::new("/"));
    Ok(match dir.file_name().and_then(|n| n.to_str()) {
        Some("deps" | "examples") => dir.parent().unwrap_or(dir).to_owned(),
        _ => dir.to_owned(),
    })
}

/// Runs a command and forwards each line of its standard error. Returns its trimmed standard output
/// if it succeeded.
async fn stream(
    mut command: tokio::process::Command,
    progress: impl Fn(&str),
) -> std::io::Result<Option<String>> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return Ok(None);
    };
    let lines = async {
        let mut lines = BufReader::new(err).lines();
        while let Some(line) = lines.next_line().await? {
            progress(&line);
        }
        Ok::<_, std::io::Error>(())
    };
    let output = async {
        let mut text = String::new();
        tokio::io::AsyncReadExt::read_to_string(&mut BufReader::new(out), &mut text).await?;
        Ok::<_, std::io::Error>(text)
    };
    let ((), text) = tokio::try_join!(lines, output)?;
    let status = child.wait().await?;
    Ok(status.success().then(|| text.trim().to_owned()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]
mod tests {
    use super::*;
    use sha2::Digest as _;
    use std::collections::BTreeMap;
    use std::os::unix::fs::PermissionsExt as _;

    const PROGRAMS: [&str; 4] = [
        "etcd",
        "kube-apiserver",
        "kube-controller-manager",
        "kubectl",
    ];

    /// Serves mock etcd and Kubernetes releases, in which each binary contains its own name.
    /// `spoilt` names a file that does not match its checksum.
    async fn releases(spoilt: &'static str) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let answer = async move |uri: http::Uri| {
            let (_, file) = uri.path().rsplit_once('/').unwrap();
            let folder = uri.path().split('/').nth(1).unwrap().to_owned();
            let archive = format!("etcd-{folder}-linux-{}", architecture());
            let archived = || {
                let there = tempfile::tempdir().unwrap();
                std::fs::create_dir(there.path().join(&archive)).unwrap();
                std::fs::write(there.path().join(&archive).join("etcd"), "etcd").unwrap();
                let tar = std::process::Command::new("tar")
                    .args(["-cz", "--mtime=@0", "-C"])
                    .arg(there.path())
                    .arg(&archive)
                    .output();
                tar.unwrap().stdout
            };
            let sum = |content: &[u8]| format!("{:x}", sha2::Sha256::digest(content));
            if file == "SHA256SUMS" {
                return format!("{}  {archive}.tar.gz\n", sum(&archived())).into_bytes();
            }
            if let Some(program) = file.strip_suffix(".sha256") {
                return sum(program.as_bytes()).into_bytes();
            }
            match file {
                _ if file.starts_with(spoilt) => b"something else".to_vec(),
                _ if file.ends_with(".tar.gz") => archived(),
                program => program.as_bytes().to_vec(),
            }
        };
        let router = axum::Router::new().fallback(answer);
        tokio::spawn(async move { axum::serve(listener, router).await });
        address
    }

    fn architecture() -> &'static str {
        if cfg!(target_arch = "aarch64") {
            "arm64"
        } else {
            "amd64"
        }
    }

    /// Runs `build.sh control-plane` against `releases`, with building disabled and `micromamba` as that
    /// program. Returns whether it succeeded, and the resulting binaries with their content.
    async fn loaded(releases: &str, micromamba: &str) -> (bool, BTreeMap<String, String>) {
        let cache = tempfile::tempdir().unwrap();
        for (name, script) in [("go", "exit 1"), ("micromamba", micromamba)] {
            let program = cache.path().join(name);
            std::fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
            std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        let path = format!(
            "{}:{}",
            cache.path().display(),
            std::env::var("PATH").unwrap()
        );
        let output = tokio::process::Command::new("bash")
            .arg(workspace_root().join("tests/support/go/build.sh"))
            .env("PATH", path)
            .env("ICHOR_CACHE", cache.path().join("cache"))
            .env("ICHOR_KUBERNETES_RELEASES", releases)
            .env("ICHOR_ETCD_RELEASES", releases)
            .env_remove("KUBEBUILDER_ASSETS")
            .output();
        let output = output.await.unwrap();
        let folder = std::fs::read_dir(cache.path().join("cache/control-plane"));
        let folder = folder.unwrap().next().unwrap().unwrap().path();
        let programs = PROGRAMS.iter().filter_map(|program| {
            let content = std::fs::read_to_string(folder.join(program)).ok()?;
            Some(((*program).to_owned(), content))
        });
        (output.status.success(), programs.collect())
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn control_plane_download_rejects_checksum_mismatches() {
        let all = PROGRAMS.map(|program| (program.to_owned(), program.to_owned()));
        let spoilt = ["nothing", "etcd", "kube-apiserver"];
        let each = spoilt.map(async |file| loaded(&releases(file).await, "exit 1").await);
        let each = futures::future::join_all(each).await;
        assert_eq!(each[0], (true, BTreeMap::from(all)));
        for ((complete, programs), spoilt) in each.iter().zip(spoilt).skip(1) {
            assert!(!complete && !programs.contains_key(spoilt), "{programs:?}");
        }
        // With no server, the script falls back to building, which this test disables.
        assert_eq!(
            loaded("http://127.0.0.1:1", "exit 1").await,
            (false, BTreeMap::new())
        );
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn kubernetes_comes_whole_from_conda_forge_if_a_download_fails() {
        let install = r#"mkdir -p "$5/bin"; cd "$5/bin"; printf conda | tee kubectl kube-apiserver kube-controller-manager"#;
        let (complete, programs) = loaded(&releases("kube-apiserver").await, install).await;
        assert!(complete);
        assert_eq!(
            programs.values().collect::<Vec<_>>(),
            ["etcd", "conda", "conda", "conda"]
        );
    }
}
