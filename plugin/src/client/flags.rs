//! kubectl's connection flags.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::TypedValueParser;
use ichor_diagnosis::Given;
use ichor_text::shell::Command;
use k8s_openapi::jiff::SignedDuration;

use crate::client::kinds::check_name;

/// Parses a path that may be empty. An empty path is treated as an unset flag.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    clap::builder::OsStringValueParser::new().map(PathBuf::from)
}

/// How to reach the API server, and as whom.
#[derive(Args, Clone, Debug, Default)]
pub struct ConnectionFlags {
    /// Path to the kubeconfig file. Defaults to the files in KUBECONFIG, then ~/.kube/config
    #[arg(long, global = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context to use
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// The kubeconfig cluster to use
    #[arg(long, global = true, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The kubeconfig user to use
    #[arg(long, global = true, value_name = "NAME")]
    pub user: Option<String>,
    /// The namespace of the Ichor resources. Defaults to the namespace of the context
    #[arg(short, long, global = true, value_name = "NAME", value_parser = parse_namespace)]
    pub namespace: Option<String>,
    /// Username to impersonate
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate. Can be repeated
    #[arg(long, global = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// UID to impersonate
    #[arg(long, global = true, value_name = "UID")]
    pub as_uid: Option<String>,
    /// Extra user attribute to impersonate. Can be repeated
    #[arg(long, global = true, value_name = "KEY=VALUE")]
    pub as_user_extra: Vec<String>,
    /// Timeout for each request except watches, such as 5s or 2m. Defaults to 30s; 0 disables it
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_timeout)]
    pub request_timeout: Option<Timeout>,
    /// Address and port of the API server
    #[arg(short, long, global = true, value_name = "URL")]
    pub server: Option<String>,
    /// Bearer token for authentication to the API server
    #[arg(long, global = true, value_name = "TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// Server name to use when validating the API server's certificate
    #[arg(long, global = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// Path to the CA certificate of the API server
    #[arg(long, global = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub certificate_authority: Option<PathBuf>,
    /// Path to a client certificate for TLS
    #[arg(long, global = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub client_certificate: Option<PathBuf>,
    /// Path to a client key for TLS
    #[arg(long, global = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub client_key: Option<PathBuf>,
    /// Skip validation of the API server's certificate (insecure)
    #[arg(long, global = true)]
    pub insecure_skip_tls_verify: bool,
}

impl ConnectionFlags {
    /// Unsets flags that have an empty value, as kubectl does. For example, an unset variable in a
    /// script produces `--context ''`.
    pub fn drop_empty(&mut self) {
        let words = [
            &mut self.context,
            &mut self.cluster,
            &mut self.user,
            &mut self.namespace,
            &mut self.as_user,
            &mut self.as_uid,
            &mut self.server,
            &mut self.token,
            &mut self.tls_server_name,
        ];
        for word in words {
            word.take_if(|word| word.is_empty());
        }
        let files = [
            &mut self.kubeconfig,
            &mut self.certificate_authority,
            &mut self.client_certificate,
            &mut self.client_key,
        ];
        for file in files {
            file.take_if(|file| file.as_os_str().is_empty());
        }
    }
}

/// A timeout for each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout(pub Option<std::time::Duration>);

impl Default for Timeout {
    fn default() -> Self {
        Self(Some(std::time::Duration::from_secs(30)))
    }
}

/// The flags that suggested commands repeat. `namespace` is the default namespace.
pub fn given(flags: &ConnectionFlags, namespace: &str) -> Given {
    let file = |flag, path: &Option<PathBuf>| repeated(flag, path.as_deref().map(Path::display));
    // Omit the token, which must not be printed.
    let context = file("--kubeconfig", &flags.kubeconfig) + &repeated("--context", &flags.context);
    let mut place = [
        context.clone(),
        repeated("--cluster", &flags.cluster),
        repeated("--user", &flags.user),
        repeated("--server", &flags.server),
        repeated("--tls-server-name", &flags.tls_server_name),
        file("--certificate-authority", &flags.certificate_authority),
        file("--client-certificate", &flags.client_certificate),
        file("--client-key", &flags.client_key),
    ]
    .concat();
    if flags.insecure_skip_tls_verify {
        place.push_str(" --insecure-skip-tls-verify");
    }
    let impersonation = [
        repeated("--as", &flags.as_user),
        repeated("--as-uid", &flags.as_uid),
        repeated("--as-group", &flags.as_group),
        repeated("--as-user-extra", &flags.as_user_extra),
    ];
    Given {
        place,
        context,
        impersonation: impersonation.concat(),
        namespace: namespace.to_owned(),
        has_namespace: flags.namespace.is_some(),
    }
}

/// `flag` with each of its `values`, quoted for a shell.
fn repeated(flag: &'static str, values: impl IntoIterator<Item = impl Display>) -> String {
    let append = |suffix: Command, value| suffix.flag(flag, value);
    values
        .into_iter()
        .fold(Command::new(""), append)
        .to_string()
}

pub fn parse_timeout(text: &str) -> Result<Timeout, String> {
    let plain = text.parse().map(Duration::from_secs).ok();
    let limit = plain.or_else(|| text.parse::<SignedDuration>().ok()?.try_into().ok());
    let limit = limit.ok_or_else(|| {
        "must be a duration such as 5s, 2m or 1h, or a number of seconds".to_owned()
    })?;
    Ok(Timeout((!limit.is_zero()).then_some(limit)))
}

pub fn parse_namespace(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    check_name(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_repeat_the_connection_flags() {
        let plain = given(&ConnectionFlags::default(), "default");
        assert_eq!(plain.at("default"), "");
        assert_eq!(plain.at("other"), " -n other");
        let flags = ConnectionFlags {
            context: Some("my prod".into()),
            namespace: Some("default".into()),
            token: Some("hidden".into()),
            as_group: vec!["a".into(), "b".into()],
            ..ConnectionFlags::default()
        };
        assert_eq!(
            given(&flags, "default").at("default"),
            " -n default --context 'my prod' --as-group a --as-group b"
        );
    }
}
