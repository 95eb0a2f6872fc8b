//! Parses the kubeconfig of a remote cluster from a Secret.
//!
//! A kubeconfig can run programs and read files, including the agent's own token. To prevent
//! privilege escalation, only a server and inline credentials are accepted. Errors never quote
//! values from the Secret.

#![expect(
    clippy::zero_sized_map_values,
    reason = "of a field that is not taken only the name is read"
)]

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kube::Config;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Unsupported kubectl fields that errors may name. An unknown field name could itself be a secret.
const REFUSED: [&str; 17] = [
    "exec",
    "auth-provider",
    "tokenFile",
    "client-certificate",
    "client-key",
    "certificate-authority",
    "username",
    "password",
    "as",
    "as-uid",
    "as-groups",
    "as-user-extra",
    "insecure-skip-tls-verify",
    "proxy-url",
    "tls-server-name",
    "disable-compression",
    "extensions",
];

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    current_context: String,
    contexts: Vec<Named<Context>>,
    clusters: Vec<Named<Cluster>>,
    users: Vec<Named<User>>,
}

#[derive(Deserialize)]
struct Named<T> {
    name: String,
    #[serde(alias = "context", alias = "cluster", alias = "user")]
    value: T,
}

#[derive(Deserialize)]
struct Context {
    cluster: String,
    user: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority_data: Option<String>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct User {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    #[serde(flatten)]
    others: Others,
}

type Others = BTreeMap<String, IgnoredAny>;

#[derive(Clone, Debug, thiserror::Error)]
pub enum KubeconfigError {
    #[error("expected kubeconfig YAML with a current-context")]
    Syntax,
    #[error("server is not a valid URL")]
    Server,
    #[error("server must be an https:// URL")]
    Scheme,
    #[error("certificate-authority-data is missing")]
    NoAuthority,
    #[error("certificate-authority-data is not a base64-encoded PEM certificate")]
    Authority,
    #[error("the user must have either token, or both client-certificate-data and client-key-data")]
    User,
    #[error(
        "{0} is not supported. Use only server, certificate-authority-data, and either token or client-certificate-data with client-key-data. To embed referenced files: kubectl config view --raw --minify --flatten"
    )]
    Unsupported(String),
    #[error("the {0} is referenced but not defined")]
    Undefined(&'static str),
    #[error("a certificate, key or token is malformed")]
    Malformed,
}

fn none_of(others: &Others) -> Result<(), KubeconfigError> {
    let Some(other) = others.keys().next() else {
        return Ok(());
    };
    let named = REFUSED.iter().find(|known| *known == other);
    let field = named.map_or("an unrecognized field".into(), |name| format!("`{name}`"));
    Err(KubeconfigError::Unsupported(field))
}

fn find<T>(all: Vec<Named<T>>, name: &str, what: &'static str) -> Result<T, KubeconfigError> {
    let found = all.into_iter().find(|one| one.name == name);
    found
        .map(|one| one.value)
        .ok_or(KubeconfigError::Undefined(what))
}

/// Builds the client configuration for the current context of `text`. Proxy environment variables
/// are ignored, as they are for connections to the cluster's machines.
pub fn parse(text: &str) -> Result<Config, KubeconfigError> {
    let file: Kubeconfig = serde_saphyr::from_str(text).map_err(|_| KubeconfigError::Syntax)?;
    let context = find(file.contexts, &file.current_context, "current context")?;
    let cluster = find(file.clusters, &context.cluster, "cluster")?;
    let user = find(file.users, &context.user, "user")?;
    none_of(&cluster.others)?;
    none_of(&user.others)?;

    let server: http::Uri = cluster
        .server
        .parse()
        .map_err(|_| KubeconfigError::Server)?;
    if server.scheme_str() != Some("https") {
        return Err(KubeconfigError::Scheme);
    }
    let authority = cluster
        .certificate_authority_data
        .ok_or(KubeconfigError::NoAuthority)?;
    let pem = BASE64_STANDARD.decode(authority).unwrap_or_default();
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let roots = roots.ok().filter(|roots| !roots.is_empty());
    let roots = roots.ok_or(KubeconfigError::Authority)?;

    let mut config = Config::new(server);
    config.root_cert = Some(roots.iter().map(|root| root.to_vec()).collect());
    match (
        user.token,
        user.client_certificate_data,
        user.client_key_data,
    ) {
        (Some(token), None, None) => config.auth_info.token = Some(token.into()),
        (None, Some(certificate), Some(key)) => {
            config.auth_info.client_certificate_data = Some(certificate);
            config.auth_info.client_key_data = Some(key.into());
        }
        _ => return Err(KubeconfigError::User),
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Used for the kubeconfig's values. It must not appear in any error message.
    const SECRET: &str = "hunter2";

    fn kubeconfig(cluster: &Value, user: &Value) -> String {
        json!({
            "apiVersion": "v1", "kind": "Config", "preferences": {}, "current-context": SECRET,
            "contexts": [{"name": SECRET, "context": {"cluster": SECRET, "user": SECRET, "namespace": "default"}}],
            "clusters": [{"name": SECRET, "cluster": cluster}],
            "users": [{"name": SECRET, "user": user}],
        })
        .to_string()
    }

    fn cluster() -> Value {
        let pem = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
        let data = base64::engine::general_purpose::STANDARD.encode(pem);
        json!({"server": "https://192.0.2.1:6443", "certificate-authority-data": data})
    }

    fn with(mut object: Value, key: &str, value: Value) -> Value {
        object[key] = value;
        object
    }

    #[test]
    fn server_and_inline_credentials_are_parsed() {
        let user = json!({"token": SECRET});
        let config = parse(&kubeconfig(&cluster(), &user)).unwrap();
        assert_eq!(config.cluster_url, "https://192.0.2.1:6443/");
        assert_eq!(config.root_cert, Some(vec![vec![0x30, 0]]));
        assert!(config.auth_info.token.is_some());
        let user = json!({"client-certificate-data": "Yw==", "client-key-data": "aw=="});
        let config = parse(&kubeconfig(&cluster(), &user)).unwrap();
        assert_eq!(
            config.auth_info.client_certificate_data.as_deref(),
            Some("Yw==")
        );
        assert!(config.auth_info.client_key_data.is_some());
    }

    #[test]
    fn unsupported_fields_are_rejected_by_name() {
        let user = json!({"token": SECRET});
        for name in REFUSED {
            let value = json!({"command": SECRET});
            for text in [
                kubeconfig(&with(cluster(), name, value.clone()), &user),
                kubeconfig(&cluster(), &with(user.clone(), name, value.clone())),
            ] {
                let why = parse(&text).unwrap_err().to_string();
                assert!(why.starts_with(&format!("`{name}`")), "{why}");
                assert!(!why.contains(SECRET), "{why}");
            }
        }
    }

    #[test]
    fn errors_never_quote_the_kubeconfig() {
        let user = json!({"token": SECRET});
        let texts = [
            SECRET.to_owned(),
            format!("{SECRET}: [{SECRET}"),
            format!("current-context: {SECRET}"),
            kubeconfig(&cluster(), &json!({})),
            kubeconfig(&cluster(), &with(user.clone(), SECRET, json!(SECRET))),
            kubeconfig(
                &cluster(),
                &with(user.clone(), "client-key-data", json!(SECRET)),
            ),
            kubeconfig(
                &with(cluster(), "server", json!(format!("http://{SECRET}"))),
                &user,
            ),
            kubeconfig(
                &with(cluster(), "server", json!(format!("{SECRET} {SECRET}"))),
                &user,
            ),
            kubeconfig(
                &with(cluster(), "certificate-authority-data", json!(SECRET)),
                &user,
            ),
            kubeconfig(
                &with(cluster(), "certificate-authority-data", Value::Null),
                &user,
            ),
            kubeconfig(&cluster(), &user)
                .replace("\"cluster\":\"hunter2\"", "\"cluster\":\"hunter3\""),
        ];
        for text in texts {
            let why = parse(&text).unwrap_err().to_string();
            assert!(!why.contains("hunter"), "{why}");
        }
    }
}
