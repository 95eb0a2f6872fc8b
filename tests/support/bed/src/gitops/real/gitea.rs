//! Runs Gitea on loopback with one repository, and edits it through the API.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::assets::{build_gitops, installed};
use crate::error::{BedError, Result};
use crate::gitops::BRANCH;
use crate::net::free_port;
use crate::process::{Process, Supervisor};
use crate::wait::{Deadline, until};

/// The repository's owner, who is also the host's administrator.
const OWNER: &str = "acme";
/// The user whose token the plugin gets. This user has write access to the repository.
const PERSON: &str = "oncall";
/// Owner and name of the repository.
const REPOSITORY: &str = "acme/infra";

/// A pull request, as Gitea reports it.
#[derive(Clone, Debug, Deserialize)]
pub struct PullRequest {
    /// Its number.
    pub number: u64,
    /// `open` or `closed`.
    pub state: String,
    /// Whether it was merged.
    pub merged: bool,
    /// Title.
    pub title: String,
    /// Description.
    pub body: String,
    /// The URL of its web page.
    pub html_url: String,
    /// The source branch.
    pub head: Side,
    /// The target branch.
    pub base: Side,
}

/// One of the two branches of a pull request.
#[derive(Clone, Debug, Deserialize)]
pub struct Side {
    /// The branch.
    #[serde(rename = "ref")]
    pub branch: String,
}

/// A running Gitea. Dropping it kills it.
#[derive(Debug)]
pub struct Gitea {
    url: String,
    http: reqwest::Client,
    owner_token: String,
    token: String,
    git_config: PathBuf,
    process: Process,
}

impl Gitea {
    /// Starts Gitea in `dir`, waits until it responds, and creates the repository.
    pub(super) async fn start(
        dir: &Path,
        supervisor: &Arc<Supervisor>,
        files: &[(&str, &str)],
        progress: impl Fn(&str),
    ) -> Result<Self> {
        installed("git", "Gitea requires git")?;
        let built = build_gitops("gitea", progress).await?;
        let port = free_port()?;
        let url = format!("https://127.0.0.1:{port}");
        fs::create_dir_all(dir).map_err(|e| BedError::file(dir, e))?;
        let [authority, certificate, key] = ichor_git_hosts::certificates()?;
        for (name, pem) in [("cert.pem", &certificate), ("key.pem", &key)] {
            crate::agents::write_private(&dir.join(name), pem)?;
        }
        let git_config = ichor_git_hosts::git_config(dir, &authority, &format!("127.0.0.1:{port}"))
            .map_err(|e| BedError::file(dir, e))?;
        let ini = dir.join("app.ini");
        fs::write(&ini, configuration(dir, &built.join("static"), port))
            .map_err(|e| BedError::file(&ini, e))?;

        let cli = Cli {
            program: built.join("gitea"),
            dir: dir.to_owned(),
            ini,
        };
        cli.run(&["migrate"]).await?;
        for user in [OWNER, PERSON] {
            let email = format!("{user}@example.com");
            let mut args = vec!["admin", "user", "create", "--username", user];
            args.extend(["--email", &email, "--random-password"]);
            args.push("--must-change-password=false");
            if user == OWNER {
                args.push("--admin");
            }
            cli.run(&args).await?;
        }
        let owner_token = cli.token(OWNER, "all").await?;
        // Grant only the scope that the plugin recommends.
        let token = cli.token(PERSON, "write:repository").await?;

        let mut command = cli.command();
        command.arg("web");
        let process = supervisor.spawn("gitea", command)?;
        let authority = reqwest::Certificate::from_pem(authority.as_bytes())
            .map_err(|e| refused("invalid Gitea CA certificate", &e))?;
        let http = reqwest::Client::builder()
            .tls_certs_only([authority])
            .no_proxy()
            .timeout(Duration::from_secs(20))
            .build()
            .map_err(|e| refused("failed to create a client for Gitea", &e))?;
        let gitea = Self {
            url,
            http,
            owner_token,
            token,
            git_config,
            process,
        };
        gitea.wait_ready().await?;
        gitea.create_repository(files).await?;
        Ok(gitea)
    }

    async fn wait_ready(&self) -> Result<()> {
        let deadline = Deadline::after(Duration::from_mins(1));
        loop {
            if !self.process.is_running() {
                return Err(self.process.ended());
            }
            match self.call(Method::GET, "/version", None).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    let detail = error.to_string();
                    deadline.pause("Gitea to respond", &detail).await?;
                }
            }
        }
    }

    async fn create_repository(&self, files: &[(&str, &str)]) -> Result<()> {
        let (_, name) = REPOSITORY.split_once('/').unwrap_or_default();
        let wanted = json!({"name": name, "default_branch": BRANCH, "auto_init": true});
        self.call(Method::POST, "/user/repos", Some(wanted)).await?;
        let path = format!("/repos/{REPOSITORY}/collaborators/{PERSON}");
        self.call(Method::PUT, &path, Some(json!({"permission": "write"})))
            .await?;
        for (path, text) in files {
            self.write(path, text).await?;
        }
        Ok(())
    }

    /// Gitea's URL, for `GITEA_HOST`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The Git configuration that trusts this host, for `GIT_CONFIG_GLOBAL`.
    pub fn git_config(&self) -> PathBuf {
        self.git_config.clone()
    }

    /// URL of the repository.
    pub fn repository_url(&self) -> String {
        format!("{}/{REPOSITORY}.git", self.url)
    }

    /// The user's access token, for `GITEA_TOKEN`.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The commit at the head of the deployed branch.
    pub async fn head(&self) -> Result<String> {
        let path = format!("/repos/{REPOSITORY}/branches/{BRANCH}");
        let branch = self.call(Method::GET, &path, None).await?;
        text_of(&branch, "/commit/id")
    }

    /// The content and SHA of a file on the deployed branch; `None` if it does not exist.
    async fn file(&self, path: &str) -> Result<Option<(String, String)>> {
        let path = format!("/repos/{REPOSITORY}/contents/{path}?ref={BRANCH}");
        let (status, file) = self.ask(Method::GET, &path, None).await?;
        if status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let encoded = text_of(&file, "/content")?;
        let content = BASE64
            .decode(encoded)
            .map_err(|e| refused("Gitea sent a file that is not valid base64", &e))?;
        let text = String::from_utf8(content)
            .map_err(|e| refused("Gitea sent a file that is not valid UTF-8", &e))?;
        Ok(Some((text, text_of(&file, "/sha")?)))
    }

    /// The content of a file on the deployed branch.
    pub async fn text(&self, path: &str) -> Result<String> {
        let file = self.file(path).await?;
        file.map(|(text, _)| text)
            .ok_or_else(|| BedError::Refused(format!("{path} not found in Git")))
    }

    /// Commits one file to the deployed branch, unless the content is unchanged.
    pub async fn write(&self, path: &str, text: &str) -> Result<()> {
        let mut wanted = json!({"content": BASE64.encode(text), "branch": BRANCH,
            "message": format!("Change {path}")});
        let method = match self.file(path).await? {
            Some((before, _)) if before == text => return Ok(()),
            Some((_, sha)) => {
                wanted["sha"] = sha.into();
                Method::PUT
            }
            None => Method::POST,
        };
        let path = format!("/repos/{REPOSITORY}/contents/{path}");
        self.call(method, &path, Some(wanted)).await.map(drop)
    }

    /// The pull requests, the newest first.
    pub async fn pulls(&self) -> Result<Vec<PullRequest>> {
        let path = format!("/repos/{REPOSITORY}/pulls?state=all&sort=newest&limit=50");
        let all = self.call(Method::GET, &path, None).await?;
        serde_json::from_value(all)
            .map_err(|e| refused("failed to parse Gitea's pull requests", &e))
    }

    /// A pull request's changes, as a unified diff.
    pub async fn diff(&self, number: u64) -> Result<String> {
        let url = format!("{}/api/v1/repos/{REPOSITORY}/pulls/{number}.diff", self.url);
        let told = |e: reqwest::Error| refused("failed to read a pull request's diff", &e);
        let response = self.http.get(url).send().await.map_err(told)?;
        let response = response.error_for_status().map_err(told)?;
        response.text().await.map_err(told)
    }

    /// Merges a pull request as the repository's owner.
    pub async fn merge(&self, number: u64) -> Result<()> {
        let path = format!("/repos/{REPOSITORY}/pulls/{number}/merge");
        // Gitea checks for conflicts after a push, and responds "try again later" until it is done.
        until(Duration::from_secs(30), "the merge", async || {
            let wanted = json!({"Do": "merge"});
            match self.ask(Method::POST, &path, Some(wanted)).await {
                Ok((StatusCode::METHOD_NOT_ALLOWED, answer)) => Err(answer.to_string()),
                other => Ok(other),
            }
        })
        .await?
        .and_then(|(status, answer)| succeeded(&path, status, answer))
        .map(drop)
    }

    /// Closes every open pull request and deletes every branch but the deployed one.
    pub async fn close_all(&self) -> Result<()> {
        for pull in self.pulls().await?.iter().filter(|p| p.state == "open") {
            let path = format!("/repos/{REPOSITORY}/pulls/{}", pull.number);
            let closed = json!({"state": "closed"});
            self.call(Method::PATCH, &path, Some(closed)).await?;
        }
        let path = format!("/repos/{REPOSITORY}/branches");
        let branches = self.call(Method::GET, &path, None).await?;
        for branch in branches.as_array().into_iter().flatten() {
            let name = text_of(branch, "/name")?;
            if name != BRANCH {
                let before = self.deletions().await?;
                let path = format!("{path}/{name}");
                self.call(Method::DELETE, &path, None).await?;
                // Gitea closes a deleted branch's pull requests asynchronously. Wait, or it could
                // close those of a new branch with the same name.
                let what = "the branch deletion to complete";
                until(Duration::from_mins(1), what, async || {
                    match self.deletions().await {
                        Ok(now) if now > before => Ok(()),
                        other => Err(format!("{before:?} before, now {other:?}")),
                    }
                })
                .await?;
            }
        }
        Ok(())
    }

    /// The ID of the latest branch deletion in the repository's activity feed.
    async fn deletions(&self) -> Result<Option<u64>> {
        let path = format!("/repos/{REPOSITORY}/activities/feeds?limit=50");
        let feed = self.call(Method::GET, &path, None).await?;
        let all = feed.as_array().into_iter().flatten();
        let deleted = all.filter(|entry| entry["op_type"] == "delete_branch");
        Ok(deleted.filter_map(|entry| entry["id"].as_u64()).max())
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value> {
        let (status, answer) = self.ask(method, path, body).await?;
        succeeded(path, status, answer)
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<(StatusCode, Value)> {
        let told = |e: reqwest::Error| refused(&format!("Gitea request for {path} failed"), &e);
        let mut request = self
            .http
            .request(method, format!("{}/api/v1{path}", self.url))
            .header("authorization", format!("token {}", self.owner_token));
        if let Some(body) = body {
            request = request.json(&body);
        }
        let response = request.send().await.map_err(told)?;
        let status = response.status();
        let text = response.text().await.map_err(told)?;
        Ok((
            status,
            serde_json::from_str(&text).unwrap_or(Value::String(text)),
        ))
    }
}

fn succeeded(path: &str, status: StatusCode, answer: Value) -> Result<Value> {
    if status.is_success() {
        return Ok(answer);
    }
    Err(BedError::Refused(format!(
        "Gitea answered {status} for {path}: {answer}"
    )))
}

fn text_of(answer: &Value, pointer: &str) -> Result<String> {
    let found = answer.pointer(pointer).and_then(Value::as_str);
    found.map(str::to_owned).ok_or_else(|| {
        BedError::Refused(format!("the Gitea response is missing {pointer}: {answer}"))
    })
}

fn refused(what: &str, error: &dyn std::error::Error) -> BedError {
    BedError::Refused(format!("{what}: {error}"))
}

/// Gitea's administrative CLI.
struct Cli {
    program: PathBuf,
    dir: PathBuf,
    ini: PathBuf,
}

impl Cli {
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .current_dir(&self.dir)
            .env("GITEA_WORK_DIR", &self.dir)
            .env("HOME", &self.dir)
            // Gitea refuses to run as root without this variable.
            .env("GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT", "true")
            .arg("--config")
            .arg(&self.ini);
        command
    }

    async fn run(&self, args: &[&str]) -> Result<String> {
        let output = tokio::process::Command::from(self.command())
            .args(args)
            .kill_on_drop(true)
            .output()
            .await
            .map_err(|e| BedError::io("failed to run Gitea", e))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Err(BedError::Refused(format!(
            "gitea {} failed:\n{}{}",
            args.join(" "),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        )))
    }

    async fn token(&self, user: &str, scopes: &str) -> Result<String> {
        let mut args = vec!["admin", "user", "generate-access-token", "--raw"];
        args.extend(["--username", user, "--token-name", "bed"]);
        args.extend(["--scopes", scopes]);
        let said = self.run(&args).await?;
        let last = said.lines().last().unwrap_or_default();
        Ok(last.trim().to_owned())
    }
}

fn configuration(dir: &Path, assets: &Path, port: u16) -> String {
    let (dir, assets) = (dir.display(), assets.display());
    format!(
        "WORK_PATH = {dir}\n\
         RUN_MODE = prod\n\
         [server]\n\
         PROTOCOL = https\n\
         CERT_FILE = {dir}/cert.pem\n\
         KEY_FILE = {dir}/key.pem\n\
         HTTP_ADDR = 127.0.0.1\n\
         HTTP_PORT = {port}\n\
         ROOT_URL = https://127.0.0.1:{port}/\n\
         STATIC_ROOT_PATH = {assets}\n\
         APP_DATA_PATH = {dir}/data\n\
         DISABLE_SSH = true\n\
         OFFLINE_MODE = true\n\
         [database]\n\
         DB_TYPE = sqlite3\n\
         PATH = {dir}/gitea.db\n\
         [repository]\n\
         ROOT = {dir}/repositories\n\
         [security]\n\
         INSTALL_LOCK = true\n\
         [service]\n\
         DISABLE_REGISTRATION = true\n\
         [actions]\n\
         ENABLED = false\n\
         [log]\n\
         MODE = console\n\
         LEVEL = warn\n"
    )
}
