//! Finds the sources of an Application, compares repository URLs and removes their credentials.

use serde_json::Value;

/// The sources in which an Argo CD Application is edited. As in Argo CD, a hydrator takes precedence
/// over `sources`, and those over `source`. Argo CD itself writes the hydrated branch.
pub fn argocd_sources(application: &Value) -> &[Value] {
    let spec = &application["spec"];
    match (&spec["sourceHydrator"]["drySource"], &spec["sources"]) {
        (Value::Null, Value::Array(all)) if !all.is_empty() => all,
        (Value::Null, _) => std::slice::from_ref(&spec["source"]),
        (dry, _) => std::slice::from_ref(dry),
    }
}

/// The normalized parts of a repository URL.
#[derive(PartialEq, Eq)]
struct Place {
    scheme: String,
    host: String,
    port: Option<String>,
    path: String,
}

/// Whether two URLs name one repository: `https`, `ssh` and `git@host:path` forms alike,
/// with or without `.git`, user or final slash, in any case.
///
/// Two ports tell hosts apart only within one scheme: a host's SSH port is never its
/// HTTPS one.
///
/// ```
/// use ichor_gitops::repository::same_repository;
/// assert!(same_repository("https://git.example.com/Ops/fleet.git", "git@git.example.com:ops/fleet"));
/// assert!(!same_repository("https://git.example.com/ops/fleet", "https://git.example.com/ops/other"));
/// ```
pub fn same_repository(one: &str, other: &str) -> bool {
    match (place(one), place(other)) {
        (Some(one), Some(other)) => {
            one.host == other.host
                && one.path == other.path
                && (one.scheme != other.scheme || one.port == other.port)
        }
        _ => one.trim() == other.trim(),
    }
}

/// A URL as it may be shown and kept: a user and a password in it are nobody's business.
///
/// Rather too much is taken away than too little: a password that was not escaped may hold
/// any character, so that it cannot be told for certain where it ends.
///
/// ```
/// use ichor_gitops::repository::shown;
/// assert_eq!(shown("https://otto:secret@charts.example.com/stable"), "https://charts.example.com/stable");
/// assert_eq!(shown("ssh://git@git.example.com/ops/fleet"), "ssh://git@git.example.com/ops/fleet");
/// ```
pub fn shown(url: &str) -> String {
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) => (Some(scheme), rest),
        None => (None, url),
    };
    let (authority, _) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // In `otto:s/3cret@host`, the text after the colon is not a port, so it is a password.
    let is_cut_short = || {
        authority
            .split_once(':')
            .is_some_and(|(_, port)| port.is_empty() || !port.bytes().all(|c| c.is_ascii_digit()))
    };
    let end = match authority.rfind('@') {
        Some(at) => at,
        None if scheme.is_some() && is_cut_short() => match rest.rfind('@') {
            Some(at) => at,
            None => return url.to_owned(),
        },
        None => return url.to_owned(),
    };
    // An SSH user name is part of the address and is not secret.
    let is_ssh = scheme.is_none_or(|scheme| scheme.ends_with("ssh"));
    if is_ssh && !rest[..end].contains(':') {
        return url.to_owned();
    }
    let host = &rest[end + 1..];
    scheme.map_or_else(|| host.to_owned(), |scheme| format!("{scheme}://{host}"))
}

fn place(url: &str) -> Option<Place> {
    let url = url.trim().to_ascii_lowercase();
    let (scheme, (authority, path)) = match url.split_once("://") {
        Some((scheme, rest)) => (scheme, rest.split_once('/')?),
        // In the short SSH form, the first colon ends the host.
        None => ("ssh", url.split_once(':')?),
    };
    let scheme = scheme.strip_prefix("git+").unwrap_or(scheme);
    let host_and_port = authority
        .rsplit_once('@')
        .map_or(authority, |(_, host)| host);
    let (host, port) = match host_and_port.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|c| c.is_ascii_digit()) => (host, Some(port)),
        _ => (host_and_port, None),
    };
    let usual = match scheme {
        "https" => "443",
        "http" => "80",
        "ssh" => "22",
        _ => "",
    };
    let path = path.trim_matches('/');
    let path = path.strip_suffix(".git").unwrap_or(path).trim_matches('/');
    if host.is_empty() || path.is_empty() {
        return None;
    }
    Some(Place {
        scheme: scheme.to_owned(),
        host: host.to_owned(),
        port: port.filter(|port| *port != usual).map(str::to_owned),
        path: path.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::{same_repository, shown};

    #[test]
    fn equivalent_urls_name_the_same_repository() {
        let forms = [
            "https://git.example.com/ops/fleet",
            "https://git.example.com/ops/fleet.git",
            "https://git.example.com/ops/fleet/",
            "https://otto:secret@git.example.com/ops/fleet.git",
            "https://GIT.example.com:443/Ops/Fleet",
            "git@git.example.com:ops/fleet.git",
            "ssh://git@git.example.com/ops/fleet.git",
            "ssh://git@git.example.com:2222/ops/fleet",
        ];
        for form in forms {
            assert!(same_repository(form, forms[0]), "{form}");
            assert!(same_repository(forms[0], form), "{form}");
        }
    }

    #[test]
    fn different_host_port_or_path_is_a_different_repository() {
        let ours = "https://git.example.com/ops/fleet";
        for other in [
            "https://git.example.org/ops/fleet",
            "https://git.example.com:8443/ops/fleet",
            "https://git.example.com/ops/fleet2",
            "https://git.example.com/fleet",
            "https://git.example.com/ops",
            "https://git.example.com/",
            "git.example.com/ops/fleet",
            "",
        ] {
            assert!(!same_repository(ours, other), "{other}");
        }
        assert!(!same_repository("ssh://h:22/a/b", "ssh://h:2222/a/b"));
        assert!(same_repository("ssh://h:22/a/b", "h:a/b"));
    }

    #[test]
    fn credentials_are_removed_from_urls() {
        for (url, without) in [
            ("https://otto:s3cret@h/a/b.git", "https://h/a/b.git"),
            ("https://s3cret@h/a", "https://h/a"),
            ("https://s3cret@h", "https://h"),
            ("https://o:s3@cret@h/a", "https://h/a"),
            ("ssh://o:s3cret@h/a", "ssh://h/a"),
            ("ssh://git@h:22/a", "ssh://git@h:22/a"),
            ("https://h/a@b", "https://h/a@b"),
            ("git@h:a/b", "git@h:a/b"),
            ("oci://t@h/x", "oci://h/x"),
            ("https://bob:p/w@h.example/x", "https://h.example/x"),
            ("https://h:8443/x@y", "https://h:8443/x@y"),
            ("bob:s3cret@h/charts", "h/charts"),
            ("charts", "charts"),
        ] {
            assert_eq!(shown(url), without);
        }
    }
}
