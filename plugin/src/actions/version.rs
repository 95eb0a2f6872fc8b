//! Reports the versions of the plugin, the agent and the API server, for `version` and `report`.

use k8s_openapi::apimachinery::pkg::version::Info;
use serde::Serialize;

use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;

/// The plugin's own version.
pub const CLIENT: &str = env!("CARGO_PKG_VERSION");

/// The output of `-o json` and `-o yaml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Versions {
    client_version: Client,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent: Option<Agent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server_version: Option<Server>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Client {
    version: String,
    /// Absent in a debug build, and in a build outside Git.
    #[serde(skip_serializing_if = "Option::is_none")]
    git_commit: Option<&'static str>,
    platform: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Agent {
    /// The image of the agent's Deployment, if the caller can read it.
    image: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Server {
    git_version: String,
}

fn client() -> Client {
    Client {
        version: format!("v{CLIENT}"),
        git_commit: option_env!("ICHOR_COMMIT"),
        platform: format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    }
}

/// Prints only the plugin's version.
pub fn client_only(io: &mut Io<'_>) -> Result<u8, Error> {
    show(
        &Versions {
            client_version: client(),
            agent: None,
            server_version: None,
        },
        io,
    )
}

/// Prints the versions of the plugin, the agent and the API server.
pub async fn run(session: &Session, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = ichor_api::names::AGENT_NAMESPACE;
    let name = ichor_api::names::AGENT_APP;
    let (server, agent) = tokio::join!(session.get::<Info>("/version"), resources::agent(session),);
    let agent = match agent {
        Ok(deployment) => Agent {
            image: resources::agent_container(&deployment).and_then(|c| c.image.clone()),
            message: None,
        },
        Err(error) if error.is_forbidden() => Agent {
            image: None,
            message: Some(format!(
                "unknown (no permission to get Deployment {namespace}/{name})"
            )),
        },
        Err(error) if error.is_not_found() => Agent {
            image: None,
            message: Some(format!("unknown (Deployment {namespace}/{name} not found)")),
        },
        Err(error) => return Err(error),
    };
    show(
        &Versions {
            client_version: client(),
            agent: Some(agent),
            server_version: Some(Server {
                git_version: server?.git_version,
            }),
        },
        io,
    )
}

fn show(versions: &Versions, io: &mut Io<'_>) -> Result<u8, Error> {
    if io.document(versions)? {
        return Ok(exit::DONE);
    }
    io.out_lines([format!(
        "Client Version: {}",
        versions.client_version.version
    )]);
    io.out_lines(
        versions
            .client_version
            .git_commit
            .map(|commit| format!("Client Commit: {commit}")),
    );
    if let Some(agent) = &versions.agent {
        let told = agent
            .image
            .clone()
            .or_else(|| agent.message.clone())
            .unwrap_or_else(|| "unknown".to_owned());
        io.out_lines([format!("Agent: {told}")]);
    }
    if let Some(server) = &versions.server_version {
        io.out_lines([format!("Server Version: {}", server.git_version)]);
    }
    Ok(exit::DONE)
}
