//! Chooses the proxy for the API server as kubectl does: the kubeconfig's `proxy-url` first, then
//! the environment, subject to `NO_PROXY`.
//!
//! The `kube` crate differs: it also applies `NO_PROXY` to `proxy-url`.

use std::net::IpAddr;

use crate::ui::io::Env;

/// The proxy for `server`, or `None`. `configured` is the kubeconfig's `proxy-url`. As in
/// client-go, it takes precedence and ignores `NO_PROXY`.
pub fn choose(configured: Option<&str>, server: &http::Uri, env: &Env) -> Option<String> {
    if let Some(configured) = configured.filter(|c| !c.is_empty()) {
        return Some(configured.to_owned());
    }
    let host = server.host()?.trim_matches(['[', ']']);
    let https = server.scheme_str() != Some("http");
    let port = server.port_u16().unwrap_or(if https { 443 } else { 80 });
    let variable = if https { "HTTPS_PROXY" } else { "HTTP_PROXY" };
    let get = |name: &str| env.get(name).or_else(|| env.get(&name.to_lowercase()));
    let (proxy, no_proxy) = (get(variable)?, get("NO_PROXY").unwrap_or_default());
    if is_local(host) || excepted(no_proxy, host, port) {
        return None;
    }
    Some(if proxy.contains("://") {
        proxy.to_owned()
    } else {
        format!("http://{proxy}")
    })
}

/// Go never uses a proxy from the environment for loopback addresses.
fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn excepted(no_proxy: &str, host: &str, port: u16) -> bool {
    let host = host.to_ascii_lowercase();
    let ip = host.parse::<IpAddr>().ok();
    no_proxy
        .split(',')
        .map(|entry| entry.trim().to_ascii_lowercase())
        .filter(|entry| !entry.is_empty())
        .any(|entry| {
            if entry == "*" {
                return true;
            }
            if let Ok(network) = entry.parse::<ipnet::IpNet>() {
                return ip.is_some_and(|ip| network.contains(&ip));
            }
            // `host:port` matches only that port. A bare IPv6 address also contains colons.
            let (name, only) = match entry.rsplit_once(':') {
                Some((name, digits)) if entry.parse::<IpAddr>().is_err() => {
                    (name.to_owned(), digits.parse::<u16>().ok())
                }
                _ => (entry, None),
            };
            if only.is_some_and(|only| only != port) {
                return false;
            }
            let name = name.trim_matches(['[', ']']);
            if ip.is_some() {
                return name.parse::<IpAddr>().ok() == ip;
            }
            // `.example.com` and `*.example.com` match only subdomains. `example.com` also matches
            // the domain itself.
            let domain = name.trim_start_matches('*');
            match domain.strip_prefix('.') {
                Some(_) => host.ends_with(domain),
                None => host == domain || host.ends_with(&format!(".{domain}")),
            }
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(pairs: &[(&str, &str)]) -> Env {
        Env {
            vars: pairs
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect(),
        }
    }

    fn chosen(configured: Option<&str>, server: &str, vars: &[(&str, &str)]) -> Option<String> {
        choose(configured, &server.parse().unwrap(), &env(vars))
    }

    #[test]
    fn kubeconfig_proxy_overrides_https_proxy_and_no_proxy() {
        assert_eq!(
            chosen(
                Some("socks5://10.0.0.9:1080"),
                "https://10.0.0.1:6443",
                &[("HTTPS_PROXY", "http://10.0.0.8:3128"), ("NO_PROXY", "*")]
            )
            .as_deref(),
            Some("socks5://10.0.0.9:1080")
        );
    }

    #[test]
    fn no_proxy_is_matched_against_the_server() {
        let via = |server, no_proxy| {
            chosen(
                None,
                server,
                &[("https_proxy", "10.0.0.8:3128"), ("no_proxy", no_proxy)],
            )
            .is_some()
        };
        assert_eq!(
            chosen(
                None,
                "https://api.example.com:6443",
                &[("https_proxy", "10.0.0.8:3128")]
            )
            .as_deref(),
            Some("http://10.0.0.8:3128")
        );
        assert!(via("https://api.example.com:6443", "10.0.0.8"));
        for no_proxy in [
            "*",
            "example.com",
            ".example.com",
            "*.example.com",
            "api.example.com:6443",
            "x, API.example.com",
        ] {
            assert!(!via("https://api.example.com:6443", no_proxy), "{no_proxy}");
        }
        for no_proxy in ["ample.com", "api.example.com:443", ".api.example.com"] {
            assert!(via("https://api.example.com:6443", no_proxy), "{no_proxy}");
        }
        assert!(!via("https://10.1.2.3:6443", "10.0.0.0/8"));
        assert!(via("https://11.1.2.3:6443", "10.0.0.0/8"));
        assert!(!via("https://[fd00::1]:6443", "fd00::/16"));
        assert!(!via("https://[fd00::1]:6443", "fd00::1"));
    }

    #[test]
    fn environment_proxy_is_not_used_for_loopback() {
        let vars = [("HTTPS_PROXY", "http://10.0.0.8:3128")];
        assert_eq!(chosen(None, "https://127.0.0.1:6443", &vars), None);
        assert_eq!(chosen(None, "https://localhost:6443", &vars), None);
        assert!(chosen(Some("http://127.0.0.1:1"), "https://127.0.0.1:6443", &[]).is_some());
    }
}
