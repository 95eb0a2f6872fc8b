//! Parses repository URLs, and checks that the user trusts the host.
//!
//! The URL comes from a custom resource, whose author must not be able to choose who receives
//! the user's credentials.

use ichor_text::shell::Command;

use super::Error;

/// Well-known public Git hosts.
const PUBLIC: [&str; 7] = [
    "github.com",
    "ssh.github.com",
    "gitlab.com",
    "altssh.gitlab.com",
    "codeberg.org",
    "gitea.com",
    "bitbucket.org",
];

/// A repository on a Git host. Any password in its URL is discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The SSH user, or `None` for HTTPS.
    user: Option<String>,
    host: String,
    port: Option<u16>,
    path: String,
}

impl Remote {
    /// Parses `https://`, `ssh://` and `user@host:path` URLs.
    ///
    /// # Errors
    /// If the URL has any other form.
    pub fn parse(url: &str) -> Result<Self, Error> {
        let refuse = |why: &str| {
            Error::Impossible(format!(
                "cannot use the repository URL {:?}: {why}",
                ichor_gitops::repository::shown(url)
            ))
        };
        let full = match (url.contains("://"), url.split_once(':')) {
            (false, Some((host, path))) if !host.contains('/') => format!("ssh://{host}/{path}"),
            _ => url.to_owned(),
        };
        let parsed =
            url::Url::parse(full.trim()).map_err(|_| refuse("the host is missing or invalid"))?;
        let user = match parsed.scheme() {
            "https" => None,
            "ssh" if parsed.username().is_empty() => Some("git".to_owned()),
            "ssh" => Some(parsed.username().to_owned()),
            _ => return Err(refuse("only HTTPS and SSH are supported")),
        };
        let host = parsed.host_str().unwrap_or_default().to_ascii_lowercase();
        let path = parsed.path().trim_matches('/').to_owned();
        let plain = |text: &str, more: &str| {
            !text.is_empty()
                && !text.starts_with('-')
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || more.contains(c))
        };
        if !plain(host.trim_start_matches('['), "-._:]")
            || !user.as_deref().is_none_or(|user| plain(user, "-._"))
            || !plain(&path, "-._~+/")
            || path.split('/').any(|part| part == "..")
        {
            return Err(refuse(
                "the user, host or path is empty or contains unsupported characters",
            ));
        }
        Ok(Self {
            user,
            host,
            port: parsed.port(),
            path,
        })
    }

    /// The URL to pass to git.
    pub fn address(&self) -> String {
        let port = self.port.map_or_else(String::new, |p| format!(":{p}"));
        match &self.user {
            Some(user) => format!("ssh://{user}@{}{port}/{}", self.host, self.path),
            None => format!("https://{}{port}/{}", self.host, self.path),
        }
    }

    /// The host and port of the web interface and API. An SSH port does not apply to them.
    pub fn web_host(&self) -> String {
        let host = match self.host.as_str() {
            "ssh.github.com" => "github.com",
            "altssh.gitlab.com" => "gitlab.com",
            host => host,
        };
        match self.port.filter(|_| self.user.is_none()) {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        }
    }

    /// The repository's owner and name, with any preceding path segments.
    pub fn path(&self) -> &str {
        self.path.strip_suffix(".git").unwrap_or(&self.path)
    }

    /// The repository's web URL.
    pub fn page(&self) -> String {
        format!("https://{}/{}", self.web_host(), self.path())
    }

    /// Whether git uses HTTPS.
    pub fn is_https(&self) -> bool {
        self.user.is_none()
    }

    /// Rejects a host that is neither a well-known public host nor in the user's `confirmed` list.
    ///
    /// # Errors
    /// If the host is not trusted. The error includes the command that adds it.
    pub fn check_known(&self, confirmed: &[String]) -> Result<(), Error> {
        let host = self.web_host();
        if PUBLIC.contains(&self.host.as_str())
            || confirmed.iter().any(|c| c.eq_ignore_ascii_case(&host))
        {
            return Ok(());
        }
        Err(Error::Failed {
            what: format!(
                "the Git host {host} is not trusted yet, so your credentials were not sent"
            ),
            next: format!(
                "The host name comes from an object in the cluster. If you trust this host, add it and run the command again:\n  {}",
                Command::new("git config --global --add ichor.host").arg(&host)
            ),
        })
    }
}

/// Whether a variable's value (a host, `host:port` or a URL) refers to `host`.
pub(super) fn names_host(value: &str, host: &str) -> bool {
    path_on(value, host).is_some()
}

/// The path in a variable's value, such as `gitlab` in `https://HOST/gitlab`, if it names `host`.
pub(super) fn path_on<'v>(value: &'v str, host: &str) -> Option<&'v str> {
    let value = value.trim().trim_start_matches("https://");
    let (own, path) = value.split_once('/').unwrap_or((value, ""));
    own.eq_ignore_ascii_case(host)
        .then(|| path.trim_matches('/'))
}

/// The error for a redirect that is not followed. The query is omitted: it can hold a token.
pub(super) fn redirected(from: &str, to: &url::Url) -> Error {
    let (origin, path) = (
        to.origin().ascii_serialization(),
        to.path().trim_end_matches("/info/refs"),
    );
    Error::Failed {
        what: format!("{from} redirects to {origin}{path}, and Ichor does not send credentials there"),
        next: "If the repository has moved, update its URL in spec.gitops.repository and in the Argo CD or Flux source. If the redirect leads to a login page, check your credentials.".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_rebuilt_from_its_parts_without_a_password() {
        for (url, address, page) in [
            (
                "https://me:hunter2@git.example.com:8443/g/s/r.git",
                "https://git.example.com:8443/g/s/r.git",
                "https://git.example.com:8443/g/s/r",
            ),
            (
                "git@github.com:acme/infra.git",
                "ssh://git@github.com/acme/infra.git",
                "https://github.com/acme/infra",
            ),
            (
                "ssh://ops@git.example.com:2222/acme/infra",
                "ssh://ops@git.example.com:2222/acme/infra",
                "https://git.example.com/acme/infra",
            ),
            (
                "ssh://git@ssh.github.com:443/acme/infra",
                "ssh://git@ssh.github.com:443/acme/infra",
                "https://github.com/acme/infra",
            ),
        ] {
            let remote = Remote::parse(url).unwrap();
            assert_eq!(
                (remote.address(), remote.page()),
                (address.into(), page.into())
            );
        }
    }

    #[test]
    fn unsafe_urls_are_rejected_without_revealing_passwords() {
        for url in [
            "",
            "/srv/git/infra",
            "./infra",
            "file:///srv/git/infra",
            "http://me:hunter2@git.example.com/o/r",
            "ext::sh -c id",
            "git://example.com/o/r",
            "ssh://-oProxyCommand=id/o/r",
            "-oProxyCommand=id:o/r",
            "ssh://-x@example.com/o/r",
            "https://example.com/-x",
            "https://example.com/o/$(id)",
            "https://example.com/",
        ] {
            let refused = Remote::parse(url);
            let why = refused.expect_err(url).to_string();
            assert!(!why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn only_trusted_hosts_are_accepted() {
        let known = |url: &str, confirmed: &[&str]| {
            let confirmed: Vec<String> = confirmed.iter().map(|c| (*c).to_owned()).collect();
            Remote::parse(url).unwrap().check_known(&confirmed).is_ok()
        };
        assert!(known("git@github.com:o/r", &[]));
        assert!(!known("https://github.com.evil.example/o/r", &[]));
        assert!(!known("https://git.example.com/o/r", &[]));
        assert!(known("https://git.example.com/o/r", &["git.example.com"]));
        assert!(!known(
            "https://git.example.com:8443/o/r",
            &["git.example.com"]
        ));
    }
}
