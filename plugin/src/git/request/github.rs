//! The pull request API of github.com, GitHub Enterprise Cloud and GitHub Enterprise Server.

use http::Method;
use serde_json::{Value, json};

use super::{Api, PullRequest, pull_request};
use crate::client::percent::encode;

pub(super) struct GitHub;

/// Whether `host` is `NAME.ghe.com`: GitHub Enterprise Cloud with data residency.
pub(super) fn is_tenant(host: &str) -> bool {
    host.strip_suffix(".ghe.com")
        .is_some_and(|name| !name.contains(['.', '/']))
}

impl Api for GitHub {
    fn root(&self, installation: &str) -> String {
        if installation == "github.com" || is_tenant(installation) {
            format!("https://api.{installation}")
        } else {
            format!("https://{installation}/api/v3")
        }
    }

    fn query(&self, path: &str, branch: &str) -> String {
        let owner = path.split('/').next().unwrap_or_default();
        let head = encode(&format!("{owner}:{branch}"));
        format!("state=all&head={head}&sort=created&direction=desc")
    }

    fn read(&self, request: &Value) -> Option<PullRequest> {
        // An organisation may hold forks of its own repository.
        let of = |side: &str| request[side]["repo"]["full_name"].as_str();
        (of("head") == of("base")).then_some(())?;
        pull_request(request, request["merged_at"].is_string())
    }

    fn fields(&self, branch: &str, base: &str, title: &str, body: &str) -> Value {
        json!({"head": branch, "base": base, "title": title, "body": body})
    }

    fn change(&self) -> Method {
        Method::PATCH
    }

    // As in the gh CLI, GH_TOKEN goes only to hosts that GitHub operates.
    fn variables(&self, host: &str) -> (&'static [&'static str], &'static str) {
        match host {
            host if host == "github.com" || is_tenant(host) => (&["GH_TOKEN", "GITHUB_TOKEN"], ""),
            _ => (
                &["GH_ENTERPRISE_TOKEN", "GITHUB_ENTERPRISE_TOKEN"],
                "GH_HOST",
            ),
        }
    }

    fn user(&self) -> &'static str {
        "x-access-token"
    }
}
