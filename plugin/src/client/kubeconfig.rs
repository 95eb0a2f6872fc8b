//! Resolves flags, environment variables and kubeconfig files into a client configuration, with
//! kubectl's precedence.

use std::collections::BTreeMap;
use std::path::PathBuf;

use itertools::Itertools as _;
use kube::Config;
use kube::config::{
    AuthInfo, Cluster, Context, ExecInteractiveMode, KubeConfigOptions, Kubeconfig,
    KubeconfigError, NamedAuthInfo, NamedCluster, NamedContext,
};

use crate::client::flags::ConnectionFlags;
use crate::client::proxy;
use crate::ui::error::Error;
use crate::ui::io::Env;

/// The resolved connection settings.
#[derive(Debug)]
pub struct Resolved {
    /// The configuration for the client. Its default namespace is from `-n`, otherwise from the
    /// context, otherwise `default`.
    pub config: Config,
    /// The context, or the server address if no context was selected.
    pub place: String,
}

fn bad(what: impl Into<String>, next: impl Into<String>) -> Error {
    Error::failed(what.into()).note(next.into())
}

/// The files that make up the kubeconfig: `--kubeconfig` alone, else the list in
/// `KUBECONFIG`, else `~/.kube/config`.
fn files(flags: &ConnectionFlags, env: &Env) -> Vec<PathBuf> {
    if let Some(file) = &flags.kubeconfig {
        return vec![file.clone()];
    }
    let list = std::env::split_paths(env.get("KUBECONFIG").unwrap_or_default());
    let files: Vec<_> = list.filter(|path| !path.as_os_str().is_empty()).collect();
    if !files.is_empty() {
        return files;
    }
    let default = env.home().map(|home| home.join(".kube").join("config"));
    default.into_iter().collect()
}

fn load(flags: &ConnectionFlags, env: &Env) -> Result<Kubeconfig, Error> {
    let files = files(flags, env);
    let mut merged = Kubeconfig::default();
    let mut found = false;
    for file in &files {
        // Skip missing files in the list, as kubectl does. A file given on the command line must
        // exist.
        if flags.kubeconfig.is_none() && !file.exists() {
            continue;
        }
        let read = Kubeconfig::read_from(file).map_err(|error| {
            let what = match error {
                KubeconfigError::ReadConfig(source, path) => {
                    format!("failed to read {}: {source}", path.display())
                }
                KubeconfigError::Parse(cause)
                    if let serde_saphyr::Error::DuplicateMappingKey { .. } =
                        cause.without_snippet() =>
                {
                    let line = cause.location().map(|at| at.line()).unwrap_or_default();
                    format!(
                        "invalid kubeconfig {}: the key at line {line} is repeated",
                        file.display()
                    )
                }
                other => format!("invalid kubeconfig {}: {other}", file.display()),
            };
            bad(what, "Fix the file, or select another with --kubeconfig.")
        })?;
        merged = merged
            .merge(read)
            .map_err(|error| bad(error.to_string(), "Check the files in KUBECONFIG."))?;
        found = true;
    }
    if !found && flags.server.is_none() {
        let looked = files.iter().map(|file| file.display()).join(", ");
        return Err(bad(
            format!("no kubeconfig found (searched: {looked})"),
            "Set --kubeconfig or KUBECONFIG. The plugin does not use in-cluster credentials.",
        ));
    }
    Ok(merged)
}

fn context(
    kubeconfig: &Kubeconfig,
    flags: &ConnectionFlags,
    name: Option<&String>,
) -> Result<Context, Error> {
    let Some(name) = name.filter(|name| !name.is_empty()) else {
        // No context is needed if the flags select a server or a cluster.
        if flags.server.is_some() || flags.cluster.is_some() {
            return Ok(Context::default());
        }
        return Err(bad(
            "the kubeconfig has no current context",
            "Select a context with --context or kubectl config use-context.",
        ));
    };
    let found = kubeconfig.contexts.iter().find(|c| &c.name == name);
    found.and_then(|c| c.context.clone()).ok_or_else(|| {
        let known: Vec<_> = kubeconfig.contexts.iter().map(|c| &c.name[..]).collect();
        Error::failed(format!("context {name:?} does not exist"))
            .note(format!("Available contexts: {}", known.join(", ")))
    })
}

fn cluster(
    kubeconfig: &Kubeconfig,
    flags: &ConnectionFlags,
    context: &Context,
) -> Result<Cluster, Error> {
    let name = flags.cluster.as_ref().unwrap_or(&context.cluster);
    let mut cluster = kubeconfig
        .clusters
        .iter()
        .find(|c| &c.name == name)
        .and_then(|c| c.cluster.clone())
        .or_else(|| flags.server.as_ref().map(|_| Cluster::default()))
        .ok_or_else(|| {
            bad(
                format!("cluster {name:?} does not exist in the kubeconfig"),
                "Select another cluster with --context or --cluster.",
            )
        })?;
    if let Some(server) = &flags.server {
        cluster.server = Some(server.clone());
    }
    if let Some(file) = &flags.certificate_authority {
        cluster.certificate_authority = Some(file.display().to_string());
        cluster.certificate_authority_data = None;
    }
    if let Some(name) = &flags.tls_server_name {
        cluster.tls_server_name = Some(name.clone());
    }
    if flags.insecure_skip_tls_verify {
        cluster.insecure_skip_tls_verify = Some(true);
        cluster.certificate_authority = None;
        cluster.certificate_authority_data = None;
    }
    Ok(cluster)
}

fn user(
    kubeconfig: &Kubeconfig,
    flags: &ConnectionFlags,
    context: &Context,
) -> Result<AuthInfo, Error> {
    let name = flags.user.as_ref().or(context.user.as_ref());
    let found = kubeconfig.auth_infos.iter().find(|u| Some(&u.name) == name);
    let mut user = match (found.and_then(|u| u.auth_info.clone()), &flags.user) {
        (Some(user), _) => user,
        (None, Some(name)) => {
            return Err(bad(
                format!("user {name:?} does not exist in the kubeconfig"),
                "Select another user with --user.",
            ));
        }
        (None, None) => AuthInfo::default(),
    };
    if let Some(token) = &flags.token {
        user.token = Some(token.clone().into());
        user.token_file = None;
        user.auth_provider = None;
    }
    if let Some(file) = &flags.client_certificate {
        user.client_certificate = Some(file.display().to_string());
        user.client_certificate_data = None;
    }
    if let Some(file) = &flags.client_key {
        user.client_key = Some(file.display().to_string());
        user.client_key_data = None;
    }
    impersonate(&mut user, flags)?;
    // Like kubectl, skip the credential plugin if the user has other credentials.
    let certificate = (user.client_certificate.is_some() || user.client_certificate_data.is_some())
        && (user.client_key.is_some() || user.client_key_data.is_some());
    if user.token.is_some() || user.token_file.is_some() || user.username.is_some() || certificate {
        user.exec = None;
    }
    Ok(user)
}

fn impersonate(user: &mut AuthInfo, flags: &ConnectionFlags) -> Result<(), Error> {
    if let Some(name) = &flags.as_user {
        user.impersonate = Some(name.clone());
    }
    if let Some(uid) = &flags.as_uid {
        user.impersonate_uid = Some(uid.clone());
    }
    if !flags.as_group.is_empty() {
        user.impersonate_groups = Some(flags.as_group.clone());
    }
    for pair in &flags.as_user_extra {
        let (key, value) = pair.split_once('=').ok_or_else(|| {
            Error::usage(format!(
                "invalid --as-user-extra {pair:?}: expected KEY=VALUE"
            ))
        })?;
        user.impersonate_user_extra
            .get_or_insert_default()
            .entry(key.to_owned())
            .or_default()
            .push(value.to_owned());
    }
    let others = user.impersonate_groups.is_some()
        || user.impersonate_uid.is_some()
        || user.impersonate_user_extra.is_some();
    if others && user.impersonate.is_none() {
        return Err(Error::usage(
            "--as-group, --as-uid and --as-user-extra require --as",
        ));
    }
    Ok(())
}

/// Resolves the connection from flags, the environment and kubeconfig files.
///
/// `interactive` is whether a credential plugin may prompt the user.
pub async fn resolve(
    flags: &ConnectionFlags,
    env: &Env,
    interactive: bool,
) -> Result<Resolved, Error> {
    let kubeconfig = load(flags, env)?;
    let chosen = flags
        .context
        .as_ref()
        .or(kubeconfig.current_context.as_ref());
    let context = context(&kubeconfig, flags, chosen)?;
    let cluster = cluster(&kubeconfig, flags, &context)?;
    let user = user(&kubeconfig, flags, &context)?;
    if let Some(exec) = &user.exec
        && exec.interactive_mode == Some(ExecInteractiveMode::Always)
        && !interactive
    {
        return Err(bad(
            format!(
                "the credential plugin {} requires a terminal (interactiveMode: Always)",
                exec.command.as_deref().unwrap_or_default()
            ),
            "Run the command in a terminal, or select a context with other credentials.",
        ));
    }
    let proxy_url = cluster.proxy_url.clone();
    let named = context.namespace.clone().filter(|n| !n.is_empty());
    let mut config = build(cluster, user).await?;
    let proxy = proxy::choose(proxy_url.as_deref(), &config.cluster_url, env).map(|proxy| {
        let next = "Fix proxy-url in the kubeconfig, or HTTPS_PROXY.";
        proxy
            .parse()
            .map_err(|_| bad(format!("invalid proxy URL {proxy:?}"), next))
    });
    config.proxy_url = proxy.transpose()?;
    let namespace = flags.namespace.clone().or(named);
    config.default_namespace = namespace.unwrap_or_else(|| "default".to_owned());
    let place = match (&flags.server, chosen) {
        (None, Some(name)) => format!("context {name}"),
        _ => config.cluster_url.to_string(),
    };
    Ok(Resolved { config, place })
}

async fn build(cluster: Cluster, user: AuthInfo) -> Result<Config, Error> {
    const NAME: &str = "chosen";
    let chosen = Kubeconfig {
        clusters: vec![NamedCluster {
            name: NAME.to_owned(),
            cluster: Some(cluster),
            other: BTreeMap::default(),
        }],
        auth_infos: vec![NamedAuthInfo {
            name: NAME.to_owned(),
            auth_info: Some(user),
            other: BTreeMap::default(),
        }],
        contexts: vec![NamedContext {
            name: NAME.to_owned(),
            context: Some(Context {
                cluster: NAME.to_owned(),
                user: Some(NAME.to_owned()),
                ..Context::default()
            }),
            other: BTreeMap::default(),
        }],
        current_context: Some(NAME.to_owned()),
        ..Kubeconfig::default()
    };
    Config::from_custom_kubeconfig(chosen, &KubeConfigOptions::default())
        .await
        .map_err(|error| {
            bad(
                crate::ui::error::chain(&error),
                "To inspect the context: kubectl config view --minify",
            )
        })
}

/// Names of the contexts, for completion. Empty if there is no kubeconfig.
pub fn context_names(flags: &ConnectionFlags, env: &Env) -> Vec<String> {
    load(flags, env)
        .map(|kubeconfig| kubeconfig.contexts.into_iter().map(|c| c.name).collect())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exec_spared(more: &str) -> bool {
        let text = format!(
            "apiVersion: v1\nkind: Config\nusers:\n- name: u\n  user:\n    exec: {{command: plugin}}\n{more}"
        );
        let kubeconfig = Kubeconfig::from_yaml(&text).unwrap();
        let flags = ConnectionFlags {
            user: Some("u".into()),
            ..ConnectionFlags::default()
        };
        let context: Context = serde_json::from_str(r#"{"cluster": "c"}"#).unwrap();
        user(&kubeconfig, &flags, &context).unwrap().exec.is_none()
    }

    #[test]
    fn static_credentials_skip_the_credential_plugin() {
        assert!(!exec_spared(""));
        // A certificate without its key is not a credential.
        assert!(!exec_spared("    client-certificate-data: eA==\n"));
        assert!(exec_spared(
            "    client-certificate-data: eA==\n    client-key-data: eA==\n"
        ));
        assert!(exec_spared(
            "    client-certificate: /c\n    client-key: /k\n"
        ));
        assert!(exec_spared("    tokenFile: /t\n"));
    }
}
