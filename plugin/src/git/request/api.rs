//! The differences between the pull request APIs of Git hosts.

use data_encoding::BASE64;
use http::Method;
use ichor_api::cluster::GitProvider;
use ichor_k8s::json::text;
use ichor_text::printable;
use serde_json::{Value, json};

use super::PullRequest;
use crate::client::percent::encode;
use crate::git::Access;
use crate::git::remote::names_host;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Api {
    GitHub,
    GitLab,
    /// Also Forgejo.
    Gitea,
}

/// Whether `host` is github.com, or `NAME.ghe.com`: GitHub Enterprise Cloud with data residency.
fn is_github_cloud(host: &str) -> bool {
    let tenant = host.strip_suffix(".ghe.com");
    host == "github.com" || tenant.is_some_and(|name| !name.contains(['.', '/']))
}

/// The API of a well-known public host.
pub(super) fn public(host: &str) -> Option<Api> {
    match host {
        "gitlab.com" => Some(Api::GitLab),
        "codeberg.org" | "gitea.com" => Some(Api::Gitea),
        host => is_github_cloud(host).then_some(Api::GitHub),
    }
}

/// Selects a host's API: by its well-known name, by the provider that the cluster declares, or by
/// the user's environment variables.
pub(super) fn api_of(access: &Access, host: &str) -> Option<Api> {
    let declared = access.provider.map(|provider| match provider {
        GitProvider::Github => Api::GitHub,
        GitProvider::Gitlab => Api::GitLab,
        GitProvider::Gitea | GitProvider::Forgejo => Api::Gitea,
    });
    let named = [Api::GitHub, Api::GitLab, Api::Gitea]
        .into_iter()
        .find(|api| {
            let variable = access.env.get(api.variables(host).1);
            variable.is_some_and(|value| names_host(value, host))
        });
    public(host).or(declared).or(named)
}

impl Api {
    /// The API URL of an installation, given as `HOST` or `HOST/PATH`.
    pub fn root(self, installation: &str) -> String {
        match self {
            Self::GitHub if is_github_cloud(installation) => format!("https://api.{installation}"),
            Self::GitHub => format!("https://{installation}/api/v3"),
            Self::GitLab => format!("https://{installation}/api/v4"),
            Self::Gitea => format!("https://{installation}/api/v1"),
        }
    }

    /// The path of a repository below the API URL.
    pub fn repository(self, name: &str) -> String {
        match self {
            Self::GitLab => format!("/projects/{}", encode(name)),
            Self::GitHub | Self::Gitea => format!("/repos/{name}"),
        }
    }

    /// The field with a repository's current name, and the path of its pull requests.
    pub fn layout(self) -> (&'static str, &'static str) {
        match self {
            Self::GitLab => ("path_with_namespace", "/merge_requests"),
            Self::GitHub | Self::Gitea => ("full_name", "/pulls"),
        }
    }

    /// The query that lists pull requests from `branch`, newest first.
    pub fn query(self, path: &str, branch: &str) -> String {
        match self {
            Self::GitHub => {
                let owner = path.split('/').next().unwrap_or_default();
                let head = encode(&format!("{owner}:{branch}"));
                format!("state=all&head={head}&sort=created&direction=desc")
            }
            Self::GitLab => {
                let branch = encode(branch);
                format!("state=all&source_branch={branch}&order_by=created_at&sort=desc")
            }
            // Gitea cannot filter by branch.
            Self::Gitea => "state=all&limit=50".to_owned(),
        }
    }

    /// Parses a pull request. Returns `None` if it is invalid or comes from a fork, which may have
    /// a branch of the same name. An organization may hold forks of its own repository.
    pub fn read(self, request: &Value) -> Option<PullRequest> {
        let (head, base) = (&request["head"], &request["base"]);
        let is_same_repository = match self {
            Self::GitHub => {
                head["repo"]["full_name"].as_str() == base["repo"]["full_name"].as_str()
            }
            Self::GitLab => request["source_project_id"] == request["target_project_id"],
            Self::Gitea => head["repo_id"].as_i64() == base["repo_id"].as_i64(),
        };
        if !is_same_repository {
            return None;
        }
        let state = match (self, request["state"].as_str()?) {
            (Self::GitHub, _) if request["merged_at"].is_string() => "merged",
            (Self::Gitea, _) if request["merged"] == true => "merged",
            (Self::GitLab, "merged") => "merged",
            (Self::GitLab, "closed") => "closed",
            // A `locked` merge request is open and being merged.
            (Self::GitLab, _) | (_, "open") => "open",
            _ => "closed",
        };
        let (number, url, body) = match self {
            Self::GitLab => ("iid", "/web_url", "/description"),
            Self::GitHub | Self::Gitea => ("number", "/html_url", "/body"),
        };
        let (branch, base) = match self {
            Self::GitLab => ("/source_branch", "/target_branch"),
            Self::GitHub | Self::Gitea => ("/head/ref", "/base/ref"),
        };
        let time = |field: &str| request[field].as_str()?.parse().ok();
        Some(PullRequest {
            number: request[number].as_u64()?,
            url: printable(text(request, url)).into_owned(),
            branch: text(request, branch).to_owned(),
            base: text(request, base).to_owned(),
            state,
            title: text(request, "/title").to_owned(),
            body: text(request, body).to_owned(),
            closed_at: time("merged_at").or_else(|| time("closed_at")),
        })
    }

    /// The request body that creates a pull request.
    pub fn creation(self, branch: &str, base: &str, title: &str, body: &str) -> Value {
        if self != Self::GitLab {
            return json!({"head": branch, "base": base, "title": title, "body": body});
        }
        json!({"source_branch": branch, "target_branch": base, "title": title, "description": body})
    }

    /// The method and the request body that update a pull request.
    pub fn update(self, title: &str, body: &str) -> (Method, Value) {
        match self {
            Self::GitLab => (Method::PUT, json!({"title": title, "description": body})),
            Self::GitHub | Self::Gitea => (Method::PATCH, json!({"title": title, "body": body})),
        }
    }

    /// The environment variables that may hold a token for `host`, and the one that names the host.
    pub fn variables(self, host: &str) -> (&'static [&'static str], &'static str) {
        match self {
            // As in the gh CLI, GH_TOKEN goes only to hosts that GitHub operates.
            Self::GitHub if is_github_cloud(host) => (&["GH_TOKEN", "GITHUB_TOKEN"], ""),
            Self::GitHub => (
                &["GH_ENTERPRISE_TOKEN", "GITHUB_ENTERPRISE_TOKEN"],
                "GH_HOST",
            ),
            Self::GitLab => (&["GITLAB_TOKEN"], "GITLAB_HOST"),
            Self::Gitea => (&["GITEA_TOKEN", "FORGEJO_TOKEN"], "GITEA_HOST"),
        }
    }

    /// The username that git sends with a token.
    pub fn user(self) -> &'static str {
        match self {
            Self::GitHub => "x-access-token",
            Self::GitLab | Self::Gitea => "oauth2",
        }
    }

    /// The header that carries a token.
    pub fn header(self, user: &str, token: &str) -> String {
        if self != Self::Gitea {
            return format!("Bearer {token}");
        }
        // Basic authentication accepts both passwords and tokens.
        let pair = BASE64.encode(format!("{user}:{token}").as_bytes());
        format!("Basic {pair}")
    }
}
