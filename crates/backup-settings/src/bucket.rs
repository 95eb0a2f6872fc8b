//! Validates the location of a bucket and its credentials.

use ichor_api::backup::S3Bucket;
use rustls::ClientConfig;
use url::Url;

/// Why settings are invalid. Each message about the location starts with the name of the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The endpoint is not a plain URL.
    #[error(
        "endpoint must be an http or https URL without credentials or a query, such as https://s3.example.com"
    )]
    Endpoint,
    /// This field would change the meaning of the URL.
    #[error(
        "{0} must start with a letter or digit, and contain only letters, digits, '.', '-' and '_'"
    )]
    Name(&'static str),
    /// The bucket cannot be prepended to the host.
    #[error("virtualHostedStyle requires an endpoint with a DNS name")]
    VirtualHost,
    /// The prefix is not a clean path.
    #[error("prefix must not contain control characters, or a segment that is empty, '.' or '..'")]
    Prefix,
    /// The CA bundle cannot be parsed.
    #[error("ca must contain PEM certificates")]
    Ca,
    /// The credentials cannot be sent in a header.
    #[error(
        "the access key ID and the secret access key must not be empty or contain control characters"
    )]
    Credentials,
}

/// The location of a bucket and its credentials.
#[derive(Clone, Default)]
pub struct Config {
    /// The URL of the store, without the bucket. Defaults to AWS.
    pub endpoint: Option<String>,
    /// Defaults to `us-east-1`.
    pub region: Option<String>,
    /// The name of the bucket.
    pub bucket: String,
    /// Whether the bucket is a subdomain instead of a path.
    pub virtual_hosted: bool,
    /// The PEM certificates to trust instead of the system's.
    pub ca: Option<String>,
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The token of temporary credentials.
    pub session_token: Option<String>,
}

impl Config {
    /// Validates `spec.backup.s3`. The result has no credentials yet.
    pub fn from_spec(spec: &S3Bucket) -> Result<Self, ConfigError> {
        let config = Self {
            endpoint: spec.endpoint.clone(),
            region: spec.region.clone(),
            bucket: spec.bucket.clone(),
            virtual_hosted: spec.virtual_hosted_style,
            ca: spec.ca.clone(),
            ..Self::default()
        };
        if !is_clean(spec.prefix.as_deref().unwrap_or_default()) {
            return Err(ConfigError::Prefix);
        }
        config.bucket_url()?;
        config.tls()?;
        Ok(config)
    }

    /// The region that requests are signed for.
    pub fn region(&self) -> &str {
        self.region.as_deref().unwrap_or("us-east-1")
    }

    /// The URL below which the bucket has its objects.
    pub fn bucket_url(&self) -> Result<Url, ConfigError> {
        let (bucket, region) = (self.bucket.as_str(), self.region());
        let consists_of = |text: &str, others: &str| {
            text.chars()
                .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        for (field, name) in [("bucket", bucket), ("region", region)] {
            if !name.starts_with(char::is_alphanumeric) || !consists_of(name, ".-_") {
                return Err(ConfigError::Name(field));
            }
        }
        let aws = format!("https://s3.{region}.amazonaws.com");
        let mut url = Url::parse(self.endpoint.as_ref().unwrap_or(&aws))
            .ok()
            .filter(|url| {
                matches!(url.scheme(), "http" | "https") && consists_of(url.as_str(), ".-_:/[]")
            })
            .ok_or(ConfigError::Endpoint)?;
        if self.virtual_hosted {
            let host = format!("{bucket}.{}", url.domain().ok_or(ConfigError::VirtualHost)?);
            url.set_host(Some(&host))
                .map_err(|_| ConfigError::VirtualHost)?;
        } else {
            url.set_path(&format!("{}/{bucket}", url.path().trim_end_matches('/')));
        }
        Ok(url)
    }

    /// Whether the credentials can be sent in a header.
    pub fn check_credentials(&self) -> Result<(), ConfigError> {
        let mut values = [&self.access_key_id, &self.secret_access_key]
            .into_iter()
            .chain(&self.session_token)
            .map(|value| value.trim());
        let is_valid = values.all(|value| !value.is_empty() && !value.contains(char::is_control));
        is_valid.then_some(()).ok_or(ConfigError::Credentials)
    }

    /// The TLS settings, if they differ from the system's.
    pub fn tls(&self) -> Result<Option<ClientConfig>, ConfigError> {
        let parse = |pem| crate::tls::trusting(pem).ok_or(ConfigError::Ca);
        self.ca.as_deref().map(parse).transpose()
    }
}

/// Whether `prefix` is a path of object names. It may begin and end with a slash.
fn is_clean(prefix: &str) -> bool {
    let path = prefix.strip_prefix('/').unwrap_or(prefix);
    let mut segments = path.strip_suffix('/').unwrap_or(path).split('/');
    path.is_empty()
        || (!path.contains(|c: char| c.is_ascii_control())
            && segments.all(|segment| !["", ".", ".."].contains(&segment)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_names_exactly_the_configured_bucket() {
        for (endpoint, bucket, virtual_hosted, expected) in [
            (None, "b", false, Ok("https://s3.us-east-1.amazonaws.com/b")),
            (
                Some("https://s3.example/"),
                "b",
                true,
                Ok("https://b.s3.example/"),
            ),
            (
                Some("http://[::1]:3900/s3/"),
                "b",
                false,
                Ok("http://[::1]:3900/s3/b"),
            ),
            (
                Some("http://192.0.2.1"),
                "b",
                true,
                Err(ConfigError::VirtualHost),
            ),
            (
                Some("s3.example:9000"),
                "b",
                false,
                Err(ConfigError::Endpoint),
            ),
            (
                Some("https://a:b@s3.example"),
                "b",
                false,
                Err(ConfigError::Endpoint),
            ),
            (
                Some("https://s3.example/?a"),
                "b",
                false,
                Err(ConfigError::Endpoint),
            ),
            (None, "..", false, Err(ConfigError::Name("bucket"))),
            (None, "s3://b", false, Err(ConfigError::Name("bucket"))),
        ] {
            let config = Config {
                endpoint: endpoint.map(str::to_owned),
                bucket: bucket.into(),
                virtual_hosted,
                ..Config::default()
            };
            assert_eq!(
                config.bucket_url().map(String::from),
                expected.map(String::from)
            );
        }
    }

    #[test]
    fn a_prefix_has_no_empty_or_relative_segment() {
        for prefix in ["", "/", "a", "/a/b/", "a b"] {
            assert!(is_clean(prefix), "{prefix:?}");
        }
        for prefix in ["//", "a//b", "a/../b", ".", "a\n"] {
            assert!(!is_clean(prefix), "{prefix:?}");
        }
    }

    #[test]
    fn credentials_are_required_and_may_end_with_a_newline() {
        for (id, is_valid) in [("id\n", true), ("", false), ("i\nd", false)] {
            let config = Config {
                access_key_id: id.into(),
                secret_access_key: "key".into(),
                ..Config::default()
            };
            assert_eq!(config.check_credentials().is_ok(), is_valid, "{id:?}");
        }
    }
}
