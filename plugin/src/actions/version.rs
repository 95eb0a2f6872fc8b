//! Reports the versions of the plugin, the agent and the API server, for `version` and `report`.

use k8s_openapi::apimachinery::pkg::version::Info;
use serde::Serialize;

use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE};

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
        version: concat!("v", env!("CARGO_PKG_VERSION")).to_owned(),
        git_commit: option_env!("ICHOR_COMMIT"),
        platform: format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    }
}

/// Prints only the plugin's version.
pub fn client_only(io: &mut Io<'_>) -> Result<u8, Error> {
    Versions {
        client_version: client(),
        agent: None,
        server_version: None,
    }
    .show(io)
}

/// Prints the versions of the plugin, the agent and the API server.
pub async fn run(session: &Session, io: &mut Io<'_>) -> Result<u8, Error> {
    read(session).await?.show(io)
}

pub async fn read(session: &Session) -> Result<Versions, Error> {
    let object = format!("Deployment {AGENT_NAMESPACE}/{AGENT_APP}");
    let (server, agent) = tokio::join!(session.get::<Info>("/version"), resources::agent(session),);
    let unknown = |cause: String| (None, Some(format!("unknown ({cause})")));
    let (image, message) = match agent {
        Ok(deployment) => (
            resources::agent_container(&deployment).and_then(|c| c.image.clone()),
            None,
        ),
        Err(error) if error.is_forbidden() => unknown(format!("no permission to get {object}")),
        Err(error) if error.is_not_found() => unknown(format!("{object} not found")),
        Err(error) => return Err(error),
    };
    let git_version = server?.git_version;
    Ok(Versions {
        client_version: client(),
        agent: Some(Agent { image, message }),
        server_version: Some(Server { git_version }),
    })
}

impl Versions {
    fn show(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let client = &self.client_version;
        let mut lines = vec![format!("Client Version: {}", client.version)];
        lines.extend(client.git_commit.map(|id| format!("Client Commit: {id}")));
        if let Some(Agent { image, message }) = &self.agent {
            let agent = image.as_deref().or(message.as_deref()).unwrap_or("unknown");
            lines.push(format!("Agent: {agent}"));
        }
        if let Some(server) = &self.server_version {
            lines.push(format!("Server Version: {}", server.git_version));
        }
        io.show(self, lines)?;
        Ok(exit::DONE)
    }
}
