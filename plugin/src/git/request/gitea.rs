//! The pull request API of Gitea and Forgejo, including codeberg.org.

use base64::Engine as _;
use http::Method;
use serde_json::{Value, json};

use super::{Api, PullRequest, pull_request};

pub(super) struct Gitea;

impl Api for Gitea {
    fn root(&self, installation: &str) -> String {
        format!("https://{installation}/api/v1")
    }

    fn query(&self, _: &str, _: &str) -> String {
        // Gitea cannot filter by branch.
        "state=all&limit=50".to_owned()
    }

    fn read(&self, request: &Value) -> Option<PullRequest> {
        let of = |side: &str| request[side]["repo_id"].as_i64();
        (of("head") == of("base")).then_some(())?;
        pull_request(request, request["merged"] == json!(true))
    }

    fn fields(&self, branch: &str, base: &str, title: &str, body: &str) -> Value {
        json!({"head": branch, "base": base, "title": title, "body": body})
    }

    fn change(&self) -> Method {
        Method::PATCH
    }

    fn variables(&self, _: &str) -> (&'static [&'static str], &'static str) {
        (&["GITEA_TOKEN", "FORGEJO_TOKEN"], "GITEA_HOST")
    }

    fn user(&self) -> &'static str {
        "oauth2"
    }

    fn header(&self, user: &str, token: &str) -> String {
        // Basic authentication accepts both passwords and tokens.
        let pair = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{token}"));
        format!("Basic {pair}")
    }
}
