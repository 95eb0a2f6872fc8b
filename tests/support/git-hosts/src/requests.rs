//! The repository and pull request endpoints, in the format of each kind of host.

use serde_json::{Value, json};

use crate::repository::{NAME, Pull, Repository};
use crate::{Asked, Kind, Reply};

impl Kind {
    /// The API path of the repository.
    fn path(self) -> String {
        match self {
            Self::GitHub => format!("/api/v3/repos/{NAME}"),
            Self::GitLab => format!("/api/v4/projects/{}", NAME.replace('/', "%2F")),
            Self::Gitea => format!("/api/v1/repos/{NAME}"),
        }
    }

    fn shown(self, pull: &Pull, web: &str) -> Value {
        let Pull {
            number,
            title,
            body,
            ..
        } = pull;
        let page = |folder: &str| format!("{web}/{NAME}/{folder}/{number}");
        let merged = pull.state == "merged";
        let state = if merged { "closed" } else { pull.state };
        match self {
            Self::GitHub => json!({
                "number": number, "html_url": page("pull"), "state": state, "title": title, "body": body,
                "merged_at": merged.then_some("2026-01-01T00:00:00Z"),
                "head": {"ref": pull.branch, "repo": {"full_name": NAME}},
                "base": {"ref": pull.base, "repo": {"full_name": NAME}},
            }),
            Self::GitLab => json!({
                "iid": number, "web_url": page("-/merge_requests"), "title": title, "description": body,
                "state": if pull.state == "open" { "opened" } else { pull.state },
                "source_branch": pull.branch, "target_branch": pull.base,
                "source_project_id": 7, "target_project_id": 7,
            }),
            Self::Gitea => json!({
                "number": number, "html_url": page("pulls"), "state": state, "merged": merged,
                "title": title, "body": body,
                "head": {"ref": pull.branch, "repo_id": 7}, "base": {"ref": pull.base, "repo_id": 7},
            }),
        }
    }

    /// Handles an API request. Returns `None` if the request is not for the API.
    pub(crate) fn answer(
        self,
        asked: &Asked,
        repository: &mut Repository,
        web: &str,
    ) -> Option<Reply> {
        let rest = asked.path.strip_prefix(&self.path())?;
        let (name, requests) = match self {
            Self::GitLab => ("path_with_namespace", "/merge_requests"),
            _ => ("full_name", "/pulls"),
        };
        if rest.is_empty() {
            return Some(Reply::json(200, &json!({name: NAME})));
        }
        let rest = rest.strip_prefix(requests)?;
        let (bodies, branch, base) = match self {
            Self::GitLab => ("description", "source_branch", "target_branch"),
            _ => ("body", "head", "base"),
        };
        let text = |key: &str| asked.body[key].as_str().unwrap_or_default().to_owned();
        let number = rest.trim_start_matches('/').parse::<u64>().ok();
        Some(match (asked.method.as_str(), number) {
            ("GET", None) => {
                // Gitea does not filter by branch.
                let wanted = match self {
                    Self::GitHub => asked.asks("head").split_once(':').map(|(owner, branch)| {
                        // A previous owner's name matches nothing.
                        let is_owner = NAME.split('/').next() == Some(owner);
                        if is_owner { branch } else { "" }.to_owned()
                    }),
                    Self::GitLab => Some(asked.asks("source_branch")),
                    Self::Gitea => None,
                };
                let first = matches!(asked.asks("page").as_str(), "" | "1");
                let pulls = repository.pulls.iter().rev().filter(|_| first);
                let ours = pulls.filter(|pull| wanted.as_ref().is_none_or(|b| *b == pull.branch));
                Reply::json(200, &ours.map(|pull| self.shown(pull, web)).collect())
            }
            ("POST", None) if repository.head(&text(branch)).is_none() => {
                Reply::message(422, "branch not found")
            }
            ("POST", None) => {
                let (branch, base) = (text(branch), text(base));
                let open = repository.open_pulls();
                if open
                    .iter()
                    .any(|pull| pull.branch == branch && pull.base == base)
                {
                    return Some(Reply::message(409, "pull request already exists"));
                }
                let pull = repository.open_pull(&branch, &base, &text("title"), &text(bodies));
                Reply::json(201, &self.shown(&pull, web))
            }
            ("PATCH" | "PUT", Some(number)) => {
                let mut pulls = repository.pulls.iter_mut();
                let Some(pull) = pulls.find(|pull| pull.number == number) else {
                    return Some(Reply::message(404, "Not Found"));
                };
                (pull.title, pull.body) = (text("title"), text(bodies));
                Reply::json(200, &self.shown(pull, web))
            }
            _ => Reply::message(405, "Method Not Allowed"),
        })
    }
}
