//! The merge request API of gitlab.com and self-managed GitLab.

use http::Method;
use serde_json::{Value, json};

use super::{Api, PullRequest, text};
use crate::client::percent::encode;

pub(super) struct GitLab;

impl Api for GitLab {
    fn root(&self, installation: &str) -> String {
        format!("https://{installation}/api/v4")
    }

    fn has_subgroups(&self) -> bool {
        true
    }

    fn repository(&self, name: &str) -> String {
        format!("/projects/{}", encode(name))
    }

    fn name_field(&self) -> &'static str {
        "path_with_namespace"
    }

    fn requests(&self) -> &'static str {
        "/merge_requests"
    }

    fn query(&self, _: &str, branch: &str) -> String {
        let branch = encode(branch);
        format!("state=all&source_branch={branch}&order_by=created_at&sort=desc")
    }

    fn read(&self, request: &Value) -> Option<PullRequest> {
        // A fork may have a branch of that name.
        (request["source_project_id"] == request["target_project_id"]).then_some(())?;
        Some(PullRequest {
            closed_at: super::closed_at(request),
            number: request["iid"].as_u64()?,
            url: text(request, "/web_url"),
            branch: text(request, "/source_branch"),
            base: text(request, "/target_branch"),
            state: match request["state"].as_str()? {
                "merged" => "merged",
                "closed" => "closed",
                // A `locked` merge request is open and being merged.
                _ => "open",
            },
            title: text(request, "/title"),
            body: text(request, "/description"),
        })
    }

    fn fields(&self, branch: &str, base: &str, title: &str, body: &str) -> Value {
        json!({"source_branch": branch, "target_branch": base, "title": title, "description": body})
    }

    fn change(&self) -> Method {
        Method::PUT
    }

    fn variables(&self, _: &str) -> (&'static [&'static str], &'static str) {
        (&["GITLAB_TOKEN"], "GITLAB_HOST")
    }

    fn user(&self) -> &'static str {
        "oauth2"
    }
}
