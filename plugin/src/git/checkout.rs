//! Clones a branch into a temporary directory, and commits and pushes from it.
//!
//! The user's Git configuration applies: credentials, keys, proxies, CAs, hooks and signing.
//! The content is untrusted, so symbolic links become plain files, LFS objects are not fetched,
//! and hooks inside the repository do not run.

use std::path::{Path, PathBuf};

use ichor_text::{printable, shell};
use tempfile::TempDir;
use tokio::process::Command;

use super::process::{ended, git_command, said};
use super::remote::{Remote, names_host, redirected};
use super::request::{Credential, REDIRECTS};
use super::{Access, Error};

/// Runs git with the user's configuration.
pub(super) struct Git {
    pub access: Access,
    folder: PathBuf,
    /// The hosts that the user trusts.
    pub hosts: Vec<String>,
    /// Whether `core.hooksPath` is relative, so that git would run hooks from the checkout.
    has_hooks_inside: bool,
    ssh: String,
}

impl Git {
    /// Reads the user's relevant Git settings. `folder` must be outside any repository.
    pub async fn new(access: Access, folder: PathBuf) -> Result<Self, Error> {
        let ssh = access
            .env
            .get("GIT_SSH_COMMAND")
            .unwrap_or("ssh")
            .to_owned();
        let mut git = Self {
            access,
            folder,
            hosts: Vec::new(),
            has_hooks_inside: false,
            ssh,
        };
        let wanted = r"^(ichor\.host|core\.hookspath|core\.sshcommand)$";
        let found = ended(
            git.command(&["config", "--null", "--get-regexp", wanted]),
            "",
        )
        .await?;
        for entry in String::from_utf8_lossy(&found.stdout).split('\0') {
            let (key, value) = entry.split_once('\n').unwrap_or((entry, ""));
            match key {
                "ichor.host" => git.hosts.push(value.to_owned()),
                "core.sshcommand" if git.access.env.get("GIT_SSH_COMMAND").is_none() => {
                    value.clone_into(&mut git.ssh);
                }
                "core.hookspath" => {
                    git.has_hooks_inside =
                        !(value.starts_with('~') || Path::new(value).is_absolute());
                }
                _ => {}
            }
        }
        Ok(git)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut git = git_command(&self.access.env, &self.folder, "https:ssh");
        git.args(["-c", "core.symlinks=false", "-c", "submodule.recurse=false"])
            .args(["-c", "maintenance.auto=false"]);
        if self.has_hooks_inside {
            git.args(["-c", "core.hooksPath=/dev/null"]);
        }
        if !self.access.interactive {
            // An empty GIT_ASKPASS also stops git from using core.askPass and SSH_ASKPASS.
            git.env("GIT_TERMINAL_PROMPT", "0")
                .env("GIT_ASKPASS", "")
                .env("GCM_INTERACTIVE", "never")
                .env("GIT_SSH_COMMAND", format!("{} -oBatchMode=yes", self.ssh))
                .env_remove("SSH_ASKPASS")
                .args(["-c", "credential.interactive=false"]);
        }
        git.args(args);
        git
    }

    /// Reads the Git setting `key` that applies to a URL.
    pub async fn setting(&self, key: &str, address: &str) -> Option<String> {
        let args = ["config", "--type=path", "--get-urlmatch", key, address];
        let found = ended(self.command(&args), "").await.ok()?;
        let value = String::from_utf8_lossy(&found.stdout).trim().to_owned();
        (found.status.success() && !value.is_empty()).then_some(value)
    }

    /// Gets the username and password for a host from the user's credential helper.
    pub async fn credentials(&self, host: &str, asks: bool) -> Option<(String, String)> {
        let mut fill = self.command(&["credential", "fill"]);
        if !asks {
            fill.env("GIT_TERMINAL_PROMPT", "0").env("GIT_ASKPASS", "");
        }
        let answer = ended(fill, &format!("protocol=https\nhost={host}\n\n")).await;
        let answer = answer.ok().filter(|a| a.status.success())?;
        let text = String::from_utf8_lossy(&answer.stdout);
        let value = |key: &str| {
            let mut lines = text.lines();
            lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        };
        Some((value("username")?.to_owned(), value("password")?.to_owned()))
    }
}

/// A commit, and the files that were staged on top of it.
#[derive(Debug)]
pub(super) struct State {
    pub commit: String,
    tree: String,
}

/// A branch that is checked out.
pub struct Checkout {
    pub(super) git: Git,
    /// The remote repository.
    pub remote: Remote,
    /// The branch that is deployed.
    pub branch: String,
    /// The credential to use instead of the user's credential helper.
    credential: Option<Credential>,
    _folder: TempDir,
}

impl Checkout {
    /// Checks out the latest commit of `branch`, or of the default branch if it is `None`.
    ///
    /// # Errors
    /// If the user does not trust the host, or git cannot reach the repository.
    pub async fn open(
        access: Access,
        repository: &str,
        branch: Option<&str>,
    ) -> Result<Self, Error> {
        let remote = Remote::parse(repository)?;
        let folder = super::patch_file::temporary_folder(&access.env)?;
        let git = Git::new(access, folder.path().to_owned()).await?;
        remote.check_known(&git.hosts)?;
        let credential = if remote.is_https() {
            Credential::beside_helper(&git, &remote).await
        } else {
            None
        };
        let mut checkout = Self {
            git,
            remote,
            branch: String::new(),
            credential,
            _folder: folder,
        };
        checkout.download(branch).await?;
        checkout.git.folder.push("checkout");
        let head = checkout.run(&["symbolic-ref", "--short", "HEAD"]).await;
        let head = head.map_err(|_| {
            Error::Impossible(
                "the GitOps source is a tag, which a pull request cannot change".to_owned(),
            )
        })?;
        head.trim().clone_into(&mut checkout.branch);
        Ok(checkout)
    }

    /// The checkout's directory.
    pub fn folder(&self) -> &Path {
        &self.git.folder
    }

    pub(super) async fn run(&self, args: &[&str]) -> Result<String, Error> {
        self.run_both(args).await.map(|(out, _)| out)
    }

    /// Clones the branch, following a renamed repository on the same host.
    async fn download(&mut self, branch: Option<&str>) -> Result<(), Error> {
        let branch = branch.map(|branch| format!("--branch={branch}"));
        let mut redirects = 0;
        loop {
            let address = self.remote.address();
            let mut args = vec![
                "clone",
                "--quiet",
                "--depth=1",
                "--single-branch",
                "--no-tags",
            ];
            args.extend(branch.as_deref());
            args.extend(["--", &address, "checkout"]);
            let output = ended(self.command(&args), "").await?;
            if output.status.success() {
                return Ok(());
            }
            let message = said(&output.stderr);
            let location = match http_status(&message) {
                Some(300..400) if redirects < REDIRECTS => self.location().await,
                _ => None,
            };
            let location = location.ok_or_else(|| self.failure("clone", &message))?;
            let moved = location
                .as_str()
                .split_once("/info/refs")
                .and_then(|(url, _)| Remote::parse(url).ok());
            let moved = moved.filter(|to| to.is_https() && to.web_host() == self.remote.web_host());
            self.remote = moved.ok_or_else(|| redirected(&self.remote.page(), &location))?;
            redirects += 1;
        }
    }

    /// Where the host redirects to. Git reports an unfollowed redirect only in its trace.
    async fn location(&self) -> Option<url::Url> {
        let address = self.remote.address();
        let mut git = self.command(&["ls-remote", "--", &address, "HEAD"]);
        git.env("GIT_TRACE_CURL", "1")
            .env("GIT_TRACE_CURL_NO_DATA", "1");
        let output = ended(git, "").await.ok()?;
        let trace = String::from_utf8_lossy(&output.stderr);
        let mut headers = trace
            .lines()
            .filter_map(|line| line.split_once("<= Recv header: ")?.1.split_once(':'));
        let (_, location) = headers.rfind(|(name, _)| name.eq_ignore_ascii_case("location"))?;
        url::Url::parse(&format!("{address}/info/refs"))
            .ok()?
            .join(location.trim())
            .ok()
    }

    /// Git with the credentials for the repository.
    fn command(&self, args: &[&str]) -> Command {
        let mut git = self.git.command(&[]);
        // Use a credential helper scoped to this host, because a header would follow redirects.
        // Pass the token in the environment, because other users can see arguments.
        if let Some(credential) = &self.credential {
            let helper = format!("credential.https://{}.helper", self.remote.web_host());
            let ours = "!f() { test \"$1\" = get && printf 'username=%s\\npassword=%s\\n' \"$ICHOR_USER\" \"$ICHOR_TOKEN\"; }; f";
            // An empty value disables the user's own helpers.
            let (none, ours) = (format!("{helper}="), format!("{helper}={ours}"));
            git.args(["-c", &none, "-c", &ours]);
            credential.give(&mut git);
        }
        // After a redirect, git would send `http.extraHeader` and the answer of a catch-all
        // credential helper to the new host. The second setting outranks the user's own for a URL.
        let for_url = format!("http.{}.followRedirects=false", self.remote.address());
        git.args(["-c", "http.followRedirects=false", "-c", &for_url])
            .args(args);
        git
    }

    /// Runs git, and returns its standard output and standard error.
    async fn run_both(&self, args: &[&str]) -> Result<(String, String), Error> {
        let output = Box::pin(ended(self.command(args), "")).await?;
        if output.status.success() {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            return Ok((text(&output.stdout), text(&output.stderr)));
        }
        let verb = args.iter().find(|arg| !arg.starts_with('-'));
        Err(self.failure(verb.copied().unwrap_or_default(), &said(&output.stderr)))
    }

    fn failure(&self, verb: &str, message: &str) -> Error {
        let message = self
            .credential
            .as_ref()
            .map_or_else(|| message.to_owned(), |own| own.redact(message));
        let failed = format!("git {verb} failed for {}", self.remote.page());
        let mut what = format!("{failed}: {message}");
        match (http_status(&message), &self.git.access.secret) {
            (Some(429), _) => {
                return Error::Unavailable {
                    what: format!("{failed}: the rate limit was exceeded (HTTP 429)"),
                    next: "Wait a few minutes, then run the command again.".to_owned(),
                };
            }
            (Some(500..), _) => return Error::unavailable(what),
            _ if UNREACHABLE.iter().any(|sign| message.contains(sign)) => {
                return Error::unavailable(what);
            }
            (Some(status @ 300..400), _) => {
                return Error::Failed {
                    what: format!("{failed}: the host sent a redirect (HTTP {status}) that Ichor does not follow"),
                    next: "Use the repository's current URL in spec.gitops.repository and in the Argo CD or Flux source.".to_owned(),
                };
            }
            (_, Err(why)) if !why.is_empty() => what = format!("{what} ({why})"),
            (_, Ok(secret)) if !names_host(&secret.host, &self.remote.web_host()) => {
                what = format!(
                    "{what} (the Secret in spec.gitops.credentialsSecretRef was not used because it is for {})",
                    secret.host
                );
            }
            _ => {}
        }
        let next = match verb {
            "clone" | "fetch" | "ls-remote" => format!(
                "Check your access to the repository, then run the command again:\n  {}",
                shell::Command::new("git ls-remote").arg(self.remote.address())
            ),
            _ => "Fix the error that git reports, then run the command again.".to_owned(),
        };
        Error::Failed { what, next }
    }

    /// The difference between `commit` and the staged files, in the format of `git apply`.
    pub(super) async fn staged_since(&self, commit: &str) -> Result<String, Error> {
        let plain = ["--no-ext-diff", "--no-textconv", "--no-color"];
        let prefixes = ["--src-prefix=a/", "--dst-prefix=b/"];
        self.run(
            &[
                &["diff", "--cached"],
                &plain[..],
                &prefixes,
                &[commit, "--"],
            ]
            .concat(),
        )
        .await
    }

    /// Checks out `commit`, and discards the staged changes.
    pub(super) async fn reset(&self, commit: &str) -> Result<(), Error> {
        self.run(&["reset", "--quiet", "--hard", commit, "--"])
            .await?;
        Ok(())
    }

    /// Lists the remote branches whose names start with `name`.
    pub(super) async fn branches(&self, name: &str) -> Result<Vec<String>, Error> {
        let pattern = format!("refs/heads/{name}*");
        let found = self
            .run(&["ls-remote", "--heads", "origin", &pattern])
            .await?;
        let names = found
            .lines()
            .filter_map(|line| line.split("refs/heads/").nth(1));
        Ok(names.map(str::to_owned).collect())
    }

    /// Records the checked-out commit and the staged changes.
    pub(super) async fn save_state(&self) -> Result<State, Error> {
        let commit = self.run(&["rev-parse", "HEAD"]).await?.trim().to_owned();
        let tree = self.run(&["write-tree"]).await?.trim().to_owned();
        Ok(State { commit, tree })
    }

    pub(super) async fn return_to(&self, state: &State) -> Result<(), Error> {
        self.reset(&state.commit).await?;
        self.run(&["read-tree", "--reset", "-u", &state.tree])
            .await
            .map(drop)
    }

    /// Resets the checkout to a remote branch, and returns the commit at which that forked from
    /// `base`. Changes nothing and returns `None` if the fork is too far in the past.
    pub(super) async fn switch(&self, branch: &str, base: &str) -> Result<Option<String>, Error> {
        let [branch, deployed] = [branch, &self.branch].map(|name| format!("refs/heads/{name}"));
        for depth in ["--depth=4", "--depth=64", "--depth=1024"] {
            // FETCH_HEAD stands for the first reference.
            self.run(&["fetch", "--quiet", depth, "origin", &branch, &deployed])
                .await?;
            if let Ok(fork) = self.run(&["merge-base", base, "FETCH_HEAD"]).await {
                self.reset("FETCH_HEAD").await?;
                return Ok(Some(fork.trim().to_owned()));
            }
        }
        Ok(None)
    }

    /// Whether a remote branch already has the staged changes, on top of the current base commit.
    pub(super) async fn is_pushed(&self, branch: &str) -> bool {
        let reference = format!("refs/heads/{branch}");
        let same = async {
            self.run(&["fetch", "--quiet", "--depth=1", "origin", &reference])
                .await?;
            self.run(&["diff", "--cached", "--quiet", "FETCH_HEAD"])
                .await?;
            let base = self.run(&["rev-parse", "HEAD"]).await?;
            let commit = self.run(&["cat-file", "commit", "FETCH_HEAD"]).await?;
            Ok::<_, Error>(commit.contains(&format!("parent {}", base.trim())))
        };
        same.await.unwrap_or(false)
    }

    /// Commits the staged changes and pushes to `branch`. Returns the link that the host prints.
    pub(super) async fn push(&self, branch: &str, title: &str) -> Result<Option<String>, Error> {
        self.run(&["commit", "--quiet", "-m", title]).await?;
        let to = format!("HEAD:refs/heads/{branch}");
        let (_, answer) = self.run_both(&["push", "origin", &to]).await?;
        let page = format!("https://{}/", self.remote.web_host());
        let said = answer
            .lines()
            .filter_map(|line| line.strip_prefix("remote:"));
        let mut words = said.flat_map(str::split_whitespace);
        Ok(words
            .find(|word| word.starts_with(&page))
            .map(|link| printable(link).into_owned()))
    }
}

/// How curl and ssh report network failures. Git does not translate their messages.
const UNREACHABLE: [&str; 6] = [
    "Could not resolve",
    "Failed to connect",
    "Connection refused",
    "Connection reset",
    "timed out",
    "Empty reply",
];

/// The HTTP status in an error message of git.
fn http_status(message: &str) -> Option<u16> {
    ["returned error: ", "HTTP "]
        .into_iter()
        .find_map(|mark| message.rsplit_once(mark)?.1.get(..3)?.parse().ok())
}
