//! Configures the HTTP client for a bucket.

use std::net::IpAddr;
use std::time::Duration;

use reqwest::ClientBuilder;
use reqwest::redirect::Policy;

use super::{Config, ConfigError};

pub(super) fn builder(config: &Config) -> Result<ClientBuilder, ConfigError> {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let url = config.bucket_url()?;
    let mut client = ClientBuilder::new()
        .user_agent(concat!("ichor/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .connect_timeout(Duration::from_secs(10));
    #[cfg(target_os = "linux")]
    {
        client = client.tcp_user_timeout(super::transport::IDLE);
    }
    if let Some(tls) = config.tls()? {
        client = client.tls_backend_preconfigured(tls);
    } else if url.scheme() == "http" {
        client = client.tls_certs_only([]);
    }
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    Ok(if is_local { client.no_proxy() } else { client })
}
