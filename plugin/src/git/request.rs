//! Finds, opens and updates pull requests through the API of GitHub, GitLab or Gitea.

mod api;
mod client;

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Method;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::Mutex;

use self::api::{Api, api_of, public};
use self::client::Client;
use super::checkout::Git;
use super::remote::{Remote, names_host, path_on};
use super::{Access, Error, items};

/// How many redirects on the same host are followed.
pub(super) const REDIRECTS: usize = 5;

/// The maximum number of list pages to read.
const PAGES: usize = 10;

/// A pull request; on GitLab a merge request. The serialized fields appear in `-o json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PullRequest {
    /// Its number in the repository.
    #[serde(skip)]
    pub number: u64,
    /// The web URL.
    pub url: String,
    /// The source branch.
    pub branch: String,
    /// The target branch.
    #[serde(skip)]
    pub base: String,
    /// `open`, `merged` or `closed`.
    pub state: &'static str,
    /// Its title.
    #[serde(skip)]
    pub title: String,
    /// Its description.
    #[serde(skip)]
    pub body: String,
    /// When it was merged or closed.
    #[serde(skip)]
    pub closed_at: Option<Timestamp>,
}

impl PullRequest {
    pub(super) fn is_open_for(&self, base: &str) -> bool {
        self.state == "open" && self.base == base
    }
}

/// A token from a Secret, and the host that the Secret restricts it to. It must not derive `Debug`.
#[derive(Clone)]
pub struct Secret {
    /// The host.
    pub host: String,
    /// The token.
    pub token: String,
}

/// A username and token for a host. It must not derive `Debug`.
#[derive(Clone)]
pub(super) struct Credential {
    user: String,
    token: String,
}

impl Credential {
    /// Finds a token outside git's credential helper: one for this host in the user's environment,
    /// or else the cluster's token if the helper has no credentials.
    pub async fn beside_helper(git: &Git, remote: &Remote) -> Option<Self> {
        let access = &git.access;
        let host = remote.web_host();
        let api = api_of(access, &host);
        let user = api.map_or("git", Api::user).to_owned();
        if let Some(api) = api {
            let (names, named) = api.variables(&host);
            let ours = match access.env.get(named) {
                Some(named) => names_host(named, &host),
                None => public(&host).is_some(),
            };
            let token = names.iter().find_map(|name| access.env.get(name));
            if let Some(token) = token.filter(|_| ours) {
                let token = token.to_owned();
                return Some(Self { user, token });
            }
        }
        let secret = access.secret.as_ref().ok();
        let secret = secret.filter(|secret| names_host(&secret.host, &host))?;
        if git.credentials(&host, false).await.is_some() {
            return None;
        }
        let token = secret.token.clone();
        Some(Self { user, token })
    }

    /// Hides the token in a message, because a host can echo what it received.
    pub fn redact(&self, message: &str) -> String {
        match self.token.as_str() {
            "" => message.to_owned(),
            token => message.replace(token, "***"),
        }
    }

    /// Sets the environment variables that the inline credential helper reads.
    pub fn give(&self, git: &mut tokio::process::Command) {
        git.env("ICHOR_USER", &self.user)
            .env("ICHOR_TOKEN", &self.token);
    }
}

/// A client for the pull requests of one repository.
pub struct Host {
    api: Api,
    client: Client,
    /// The API URL of the pull requests.
    url: String,
    /// The repository's current name.
    path: String,
    /// The lists that were read since the last write, by query. Gitea has one list for all branches.
    pages: Mutex<BTreeMap<String, Arc<Value>>>,
}

impl Host {
    /// Returns `None` if the host's API is unknown or there is no token for it.
    pub(super) async fn connect(git: &Git, remote: &Remote) -> Result<Option<Self>, Error> {
        let host = remote.web_host();
        let Some(api) = api_of(&git.access, &host) else {
            return Ok(None);
        };
        let credential = match Credential::beside_helper(git, remote).await {
            Some(credential) => credential,
            None => match git.credentials(&host, remote.is_https()).await {
                Some((user, token)) => Credential { user, token },
                None => return Ok(None),
            },
        };
        let locations = locations(api, &git.access, remote);
        let client = Client {
            http: client::connect(git, &locations[0].0).await?,
            authorization: api.header(&credential.user, &credential.token),
            credential,
        };
        // A renamed repository redirects reads, but filters and writes need its current name.
        let (mut failure, (name_field, requests)) = (None, api.layout());
        for (root, name) in &locations {
            let url = format!("{root}{}", api.repository(name));
            match client.send(Method::GET, &url, None).await {
                Ok(answer) => {
                    if let Some(path) = answer.unwrap_or_default()[name_field].as_str() {
                        let url = format!("{root}{}{requests}", api.repository(path));
                        return Ok(Some(Self {
                            api,
                            client,
                            url,
                            path: path.to_owned(),
                            pages: Mutex::default(),
                        }));
                    }
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or_else(|| Error::Failed {
            what: format!(
                "the repository {} was not found through the API at {}",
                locations[0].1, locations[0].0
            ),
            next: CHECK_ACCESS.to_owned(),
        }))
    }

    /// Lists the pull requests from `branch`, newest first.
    pub async fn find(&self, branch: &str) -> Result<Vec<PullRequest>, Error> {
        let mut found = Vec::new();
        for page in 1..=PAGES {
            let at = format!("?{}&page={page}", self.api.query(&self.path, branch));
            let known = self.pages.lock().await.get(&at).cloned();
            let answer = match known {
                Some(answer) => answer,
                None => Arc::new(self.ask(Method::GET, &at, None).await?),
            };
            self.pages.lock().await.insert(at, answer.clone());
            let all = items(&answer);
            let ours = all.iter().filter_map(|request| self.api.read(request));
            found.extend(ours.filter(|request| request.branch == branch));
            if all.is_empty() || !found.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    /// Opens a pull request.
    pub async fn create(
        &self,
        branch: &str,
        base: &str,
        title: &str,
        body: &str,
    ) -> Result<PullRequest, Error> {
        let new = self.api.creation(branch, base, title, body);
        match self.ask(Method::POST, "", Some(new)).await {
            Ok(answer) => self.api.read(&answer).ok_or_else(|| self.unexpected()),
            // The host may have opened the pull request although its response was lost.
            Err(error) => {
                let mut all = self.find(branch).await.unwrap_or_default().into_iter();
                all.find(|request| request.is_open_for(base)).ok_or(error)
            }
        }
    }

    /// Updates a pull request's title and description.
    pub async fn change(
        &self,
        request: &PullRequest,
        title: &str,
        body: &str,
    ) -> Result<(), Error> {
        let (method, fields) = self.api.update(title, body);
        let at = format!("/{}", request.number);
        self.ask(method, &at, Some(fields)).await.map(drop)
    }

    fn unexpected(&self) -> Error {
        Error::Failed {
            what: format!(
                "{} was not found or returned an unexpected response",
                self.url
            ),
            next: CHECK_ACCESS.to_owned(),
        }
    }

    async fn ask(&self, method: Method, at: &str, body: Option<Value>) -> Result<Value, Error> {
        if method != Method::GET {
            self.pages.lock().await.clear();
        }
        let url = format!("{}{at}", self.url);
        let answer = self.client.send(method, &url, body.as_ref()).await?;
        answer.ok_or_else(|| self.unexpected())
    }
}

/// Hosts answer 404 for a private repository that the token cannot see.
const CHECK_ACCESS: &str = "Check that the token can access the repository's pull requests and that spec.gitops.provider is correct, then run the command again.";

/// The API URLs and repository names that a repository URL can stand for. Never empty.
///
/// In `HOST/a/b/c`, `a` is either a GitLab group or the path under which the host is installed.
fn locations(api: Api, access: &Access, remote: &Remote) -> Vec<(String, String)> {
    let (host, path) = (remote.web_host(), remote.path());
    let under = |prefix: &str, name: &str| (api.root(&format!("{host}/{prefix}")), name.to_owned());
    let configured = access
        .env
        .get(api.variables(&host).1)
        .and_then(|value| path_on(value, &host));
    if let Some(prefix) = configured.filter(|prefix| !prefix.is_empty()) {
        // An SSH URL does not contain the installation's path.
        let name = super::files::below(path, prefix).filter(|_| remote.is_https());
        return vec![under(prefix, name.unwrap_or(path))];
    }
    let mut all = vec![(api.root(&host), path.to_owned())];
    if remote.is_https() && public(&host).is_none() {
        let splits = path
            .match_indices('/')
            .map(|(at, _)| under(&path[..at], &path[at + 1..]));
        all.extend(splits.filter(|(_, name)| name.contains('/')));
    }
    // Only on GitLab can the name of a repository have more than two parts.
    if api == Api::GitLab {
        all
    } else {
        all.split_off(all.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::io::Env;

    /// Only reads settings. No host is contacted.
    #[tokio::test]
    async fn each_host_gets_its_own_api_and_token() {
        let home = tempfile::tempdir().unwrap();
        let path = std::env::var("PATH").unwrap();
        let vars = [
            ("PATH", path.as_str()),
            ("GH_TOKEN", "cloud"),
            ("GH_ENTERPRISE_TOKEN", "server"),
            ("GH_HOST", "ghe.com.example"),
            ("GITLAB_TOKEN", "gitlab"),
            ("GITLAB_HOST", "https://lab.example/tools/"),
        ];
        let env = Env {
            vars: vars.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        };
        let access = Access {
            env,
            interactive: false,
            provider: None,
            secret: Err(String::new()),
        };
        let git = Git::new(access, home.path().to_owned()).await.unwrap();
        for (url, root, token) in [
            ("https://acme.ghe.com/o/r", "api.acme.ghe.com", "cloud"),
            ("acme@acme.ghe.com:o/r.git", "api.acme.ghe.com", "cloud"),
            (
                "https://ghe.com.example/o/r",
                "ghe.com.example/api/v3",
                "server",
            ),
            (
                "https://lab.example/tools/o/r",
                "lab.example/tools/api/v4",
                "gitlab",
            ),
            ("git@lab.example:o/r", "lab.example/tools/api/v4", "gitlab"),
        ] {
            let remote = Remote::parse(url).unwrap();
            let api = api_of(&git.access, &remote.web_host()).unwrap();
            let expected = (format!("https://{root}"), "o/r".to_owned());
            assert_eq!(locations(api, &git.access, &remote), [expected]);
            assert_eq!(
                Credential::beside_helper(&git, &remote)
                    .await
                    .unwrap()
                    .token,
                token
            );
            // Other organizations have ghe.com hosts too.
            assert!(remote.check_known(&[]).is_err());
        }
    }
}
