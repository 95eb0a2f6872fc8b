//! A client for the Talos Image Factory, which builds installers from schematics.
//! The client honors `HTTPS_PROXY`, and follows no redirects.

mod schematic;

use std::time::Duration;

use http::{StatusCode, header};
use ichor_text::printable;
use ichor_upgrade::{EMPTY_SCHEMATIC, Version};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

use crate::client::proxy;
use crate::ui::io::Env;

pub use self::schematic::Schematic;

/// The environment variable that stands in for `--factory`.
pub const VARIABLE: &str = "ICHOR_FACTORY";
/// The value of the flag or the variable with which no factory is contacted.
const NONE: &str = "none";
/// The largest response that is read, in bytes.
const RESPONSE: usize = 4 << 20;

/// Why a factory gave no usable response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL is unusable. It is not quoted, because it may contain a password.
    #[error("the Image Factory's address must be an http or https URL without credentials")]
    Address,
    /// The user has turned off all requests.
    #[error("the Image Factory is set to {NONE}")]
    Disabled,
    /// No response arrived.
    #[error("cannot reach the Image Factory at {url}: {cause}")]
    Unreachable { url: Url, cause: String },
    /// The response was 401 or 403.
    #[error("the Image Factory at {0} requires credentials, which the plugin does not support")]
    Credentials(Url),
    /// The response was 404.
    #[error("the Image Factory at {url} does not have {what}")]
    NotFound { url: Url, what: String },
    /// Any other failure.
    #[error("the Image Factory at {url} returned {response}")]
    Response { url: Url, response: String },
}

impl From<Error> for crate::ui::error::Error {
    fn from(error: Error) -> Self {
        let next = match error {
            Error::Credentials(_) => {
                "Register the schematic yourself, and name its installer in spec.upgrades.installers."
            }
            Error::Address | Error::Disabled => "Name the factory with --factory URL.",
            Error::Unreachable { .. } => {
                "Check your network. If the machines pull from a mirror, name the factory with --factory URL."
            }
            Error::NotFound { .. } | Error::Response { .. } => {
                "Check that this factory builds the machines' images. To name another, use --factory URL."
            }
        };
        Self::failed(error.to_string())
            .note(format!("The cluster and Git were not changed. {next}"))
    }
}

/// Parses the URL of a factory.
pub fn address(text: &str) -> Result<Url, Error> {
    let mut url = Url::parse(text).map_err(|_| Error::Address)?;
    let has_credentials =
        !url.username().is_empty() || url.password().is_some() || url.query().is_some();
    if has_credentials || !matches!(url.scheme(), "http" | "https") {
        return Err(Error::Address);
    }
    // Without the final slash, a relative reference would replace the last segment.
    let path = format!("{}/", url.path().trim_end_matches('/'));
    url.set_path(&path);
    Ok(url)
}

/// Chooses the factory for an installer.
#[derive(Clone, Copy)]
pub struct Factories<'a> {
    /// `--factory`.
    pub flag: Option<&'a str>,
    /// The caller's environment.
    pub env: &'a Env,
}

impl Factories<'_> {
    /// The factory that the user has named, or else the one that serves the installers of `registry`.
    pub fn of(self, registry: &str) -> Result<Factory, Error> {
        let named = self.flag.filter(|flag| !flag.is_empty());
        let url = match named.or(self.env.get(VARIABLE)) {
            Some(NONE) => return Err(Error::Disabled),
            Some(named) => address(named)?,
            None => address(&format!("https://{registry}"))?,
        };
        // reqwest uses the process-wide provider, which is the first one installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("kubectl-ichor/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(Duration::from_secs(5))
            .timeout(Duration::from_secs(30))
            .no_proxy();
        let uri = url.as_str().parse::<http::Uri>().unwrap_or_default();
        if let Some(proxy) = proxy::choose(None, &uri, self.env) {
            let proxy = reqwest::Proxy::all(proxy).map_err(|error| unreachable(&url, error))?;
            builder = builder.proxy(proxy);
        }
        let http = builder.build().map_err(|error| unreachable(&url, error))?;
        Ok(Factory { url, http })
    }
}

fn unreachable(url: &Url, error: reqwest::Error) -> Error {
    Error::Unreachable {
        url: url.clone(),
        cause: crate::ui::error::chain(&error.without_url()),
    }
}

/// An extension that a factory offers.
#[derive(Debug, Deserialize, serde::Serialize, derive_more::AsRef)]
pub struct Extension {
    /// Such as `siderolabs/iscsi-tools`.
    #[as_ref(str)]
    pub name: String,
    /// What it provides.
    #[serde(default)]
    pub description: String,
}

/// One Image Factory.
#[derive(Debug)]
pub struct Factory {
    /// Its address, with a final slash.
    pub url: Url,
    http: reqwest::Client,
}

impl Factory {
    /// The extensions that are available for a Talos version.
    pub async fn extensions(&self, version: &Version) -> Result<Vec<Extension>, Error> {
        let url = format!("{}version/{version}/extensions/official", self.url);
        let what = format!("Talos {version}");
        let body = self.send(self.http.get(url), &what).await?;
        // The factory encodes an empty list as null.
        Ok(self.decode::<Option<_>>(&body)?.unwrap_or_default())
    }

    /// Reads a schematic.
    pub async fn schematic(&self, id: &str) -> Result<Schematic, Error> {
        // A new factory does not have this one until somebody registers it.
        if id == EMPTY_SCHEMATIC {
            return Ok(Schematic::default());
        }
        let request = self.http.get(format!("{}schematics/{id}", self.url));
        let body = self.send(request, &format!("the schematic {id}")).await?;
        let schematic = String::from_utf8(body).ok().and_then(Schematic::parse);
        schematic.ok_or_else(|| self.unexpected("something other than a schematic"))
    }

    /// Registers a schematic and returns its ID. The same schematic always gets the same ID.
    pub async fn register(&self, schematic: &Schematic) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Registered {
            id: String,
        }
        let request = self
            .http
            .post(format!("{}schematics", self.url))
            .header(header::CONTENT_TYPE, "application/yaml")
            .body(schematic.text().to_owned());
        let body = self.send(request, "the path /schematics").await?;
        let Registered { id } = self.decode(&body)?;
        if id.len() == EMPTY_SCHEMATIC.len() && id.bytes().all(|b| b.is_ascii_hexdigit()) {
            Ok(id)
        } else {
            Err(self.unexpected("an invalid schematic ID"))
        }
    }

    async fn send(&self, request: reqwest::RequestBuilder, what: &str) -> Result<Vec<u8>, Error> {
        let failed = |error| unreachable(&self.url, error);
        let mut response = request.send().await.map_err(failed)?;
        let (status, url, what) = (response.status(), self.url.clone(), what.to_owned());
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                return Err(Error::Credentials(url));
            }
            StatusCode::NOT_FOUND => return Err(Error::NotFound { url, what }),
            _ => {}
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > RESPONSE {
                return Err(self.unexpected("a response that is too large"));
            }
        }
        if status.is_success() {
            return Ok(body);
        }
        let text = String::from_utf8_lossy(&body);
        // The factory's errors are plain text. HTML comes from a proxy.
        let line = text.lines().next().filter(|line| !line.starts_with('<'));
        Err(self.unexpected(&match line {
            Some(line) => format!("HTTP {status}: {:.200}", printable(line)),
            None => format!("HTTP {status}"),
        }))
    }

    fn decode<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, Error> {
        serde_json::from_slice(body).map_err(|_| self.unexpected("a response in an unknown format"))
    }

    fn unexpected(&self, response: &str) -> Error {
        Error::Response {
            url: self.url.clone(),
            response: response.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_precedes_the_variable_and_the_installers_registry() {
        let chosen = |flag, variable: &str| {
            let env = Env {
                vars: [(VARIABLE.to_owned(), variable.to_owned())].into(),
            };
            let factory = Factories { flag, env: &env }.of("registry.test:5000/factory");
            factory.map(|factory| factory.url.to_string()).ok()
        };
        for (flag, variable, expected) in [
            (None, "", Some("https://registry.test:5000/factory/")),
            (None, "http://b.test", Some("http://b.test/")),
            (
                Some("https://a.test/x/"),
                "http://b.test",
                Some("https://a.test/x/"),
            ),
            (Some("a.test"), "", None),
            (None, NONE, None),
            (Some("https://user:password@a.test"), "", None),
        ] {
            assert_eq!(chosen(flag, variable).as_deref(), expected);
        }
    }
}
