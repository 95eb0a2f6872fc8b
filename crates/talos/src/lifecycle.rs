//! Pulls images, runs the Talos installer, and reads what a machine has booted.

mod log;

use std::time::Duration;

use ichor_lock::Permit;
use tonic::{Response, Status, Streaming};

pub use self::log::{InstallerLog, InstallerRun};
use crate::client::TalosClient;
use crate::error::{CallError, Kind};
use crate::proto::common::{ContainerDriver, ContainerdInstance, ContainerdNamespace};
use crate::proto::machine::image_service_client::ImageServiceClient;
use crate::proto::machine::lifecycle_service_client::LifecycleServiceClient;
use crate::proto::machine::lifecycle_service_install_progress::Response as Progress;
use crate::proto::{machine, specs};

/// How many of the last bytes of the installer's output are kept.
const OUTPUT_LIMIT: usize = 400;
/// What follows these words may quote the configuration, including secrets.
const LOAD_ERROR: &[u8] = b"error loading machine configuration";
/// Talos keeps about one MiB of each log.
const LOG_LIMIT: usize = 2 << 20;

/// A namespace of the machine's CRI containerd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespace {
    /// The installer, the kubelet and etcd.
    System,
    /// Pods.
    Cri,
}

impl From<Namespace> for ContainerdInstance {
    fn from(namespace: Namespace) -> Self {
        let namespace = match namespace {
            Namespace::System => ContainerdNamespace::NsSystem,
            Namespace::Cri => ContainerdNamespace::NsCri,
        };
        Self {
            driver: ContainerDriver::Cri.into(),
            namespace: namespace.into(),
        }
    }
}

/// The properties of the running Talos image that an upgrade has to preserve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootedImage {
    /// The ID of the Image Factory schematic.
    pub schematic: Option<String>,
    /// The host of the Image Factory, if the image names it.
    pub factory: Option<String>,
    /// The names of the system extensions.
    pub extensions: Vec<String>,
    /// Whether the firmware enforces Secure Boot.
    pub secure_boot: bool,
    /// Whether the image has the key that unseals TPM-encrypted disks. Only Secure Boot images do.
    pub signed: bool,
    /// The schematic's YAML, if the image has it. Its kernel arguments may be secret.
    pub schematic_text: String,
    /// Whether the machine booted a unified kernel image rather than through GRUB.
    pub uki: bool,
}

/// How the installer ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallerExit {
    /// Zero means that the next boot runs the new image.
    pub code: i32,
    /// The end of its output, without the details of a configuration that it could not load.
    pub output: String,
}

impl TalosClient {
    /// Pulls `image` unless it is present, and returns its name with a digest. Safe to repeat.
    pub async fn pull_image(
        &self,
        image: &str,
        namespace: Namespace,
        deadline: Duration,
    ) -> Result<String, CallError> {
        let request = machine::ImageServicePullRequest {
            containerd: Some(namespace.into()),
            image_ref: image.to_owned(),
        };
        let mut images = ImageServiceClient::new(self.channel.clone());
        let pull = async {
            let mut progress = images.pull(request).await?.into_inner();
            while let Some(message) = progress.message().await? {
                if !message.name.is_empty() {
                    return Ok(message.name);
                }
            }
            Err(Status::unavailable("the pull ended without a result"))
        };
        self.within("Pull", deadline, pull).await
    }

    /// Runs the installer that [`Self::pull_image`] returned, without a reboot. The installer continues
    /// after a lost connection, and a second run can overwrite the version that the machine runs.
    pub async fn install(
        &self,
        permit: Permit<'_>,
        image: &str,
        deadline: Duration,
    ) -> Result<InstallerExit, CallError> {
        let message = machine::LifecycleServiceUpgradeRequest {
            containerd: Some(Namespace::System.into()),
            source: Some(machine::InstallArtifactsSource {
                image_name: image.to_owned(),
            }),
        };
        let mut lifecycle = LifecycleServiceClient::new(self.channel.clone());
        self.once(
            permit,
            (Kind::Works, "Upgrade"),
            deadline,
            message,
            async |request| follow(lifecycle.upgrade(request).await?.into_inner()).await,
        )
        .await
    }

    /// Whether an installer process is running.
    pub async fn is_installing(&self) -> Result<bool, CallError> {
        let coordinates = ("runtime", "ServicePIDs.runtime.talos.dev", "installer");
        Ok(self.get::<()>(coordinates).await?.is_some())
    }

    /// The log of machined, which is Talos' only record of the installer runs in this boot.
    pub async fn installer_log(&self) -> Result<InstallerLog, CallError> {
        let request = machine::LogsRequest {
            namespace: "system".to_owned(),
            id: "machined".to_owned(),
            tail_lines: -1,
        };
        let mut machine = self.machine();
        let read = async {
            let mut chunks = machine.logs(request).await?.into_inner();
            let mut text = Vec::new();
            while let Some(chunk) = chunks.message().await? {
                text.extend_from_slice(&chunk.bytes);
                text.drain(..text.len().saturating_sub(LOG_LIMIT));
            }
            Ok(Response::new(text))
        };
        let text = self.read("Logs", read).await?;
        Ok(InstallerLog(String::from_utf8_lossy(&text).into_owned()))
    }

    /// Describes the running image. The result changes only with a boot.
    pub async fn booted_image(&self) -> Result<BootedImage, CallError> {
        const EXTENSIONS: &str = "ExtensionStatuses.runtime.talos.dev";
        const SECURITY: &str = "SecurityStates.talos.dev";
        let coordinates = ("runtime", SECURITY, "securitystate");
        let (security, extensions) = tokio::try_join!(
            self.get::<specs::SecurityState>(coordinates),
            self.list("runtime", EXTENSIONS)
        )?;
        let security = security.ok_or_else(|| {
            self.odd(
                SECURITY,
                "the machine has not reported its Secure Boot state",
            )
        })?;
        let mut image = BootedImage {
            secure_boot: security.secure_boot,
            signed: !security.pcr_signing_key_fingerprint.is_empty(),
            uki: security.booted_with_uki,
            ..BootedImage::default()
        };
        for resource in extensions {
            let extension: specs::Extension = self.decode(EXTENSIONS, Some(resource))?;
            let extension = extension.metadata.unwrap_or_default();
            if extension.name == "schematic" {
                image.factory = factory(&extension.author);
                image.schematic = Some(extension.version);
                image.schematic_text = extension.extra_info;
            } else {
                image.extensions.push(extension.name);
            }
        }
        Ok(image)
    }
}

async fn follow(
    mut stream: Streaming<machine::LifecycleServiceUpgradeResponse>,
) -> Result<InstallerExit, Status> {
    let mut output = Vec::new();
    while let Some(message) = stream.message().await? {
        match message.progress.and_then(|progress| progress.response) {
            Some(Progress::Message(text)) => append_output(&mut output, text.as_bytes()),
            Some(Progress::ExitCode(code)) => {
                let output = String::from_utf8_lossy(&output).trim().to_owned();
                return Ok(InstallerExit { code, output });
            }
            None => {}
        }
    }
    Err(Status::unavailable(
        "the stream ended without the installer's exit code",
    ))
}

/// Searches before it truncates, because a long quotation would push its introduction out.
fn append_output(output: &mut Vec<u8>, bytes: &[u8]) {
    output.extend_from_slice(bytes);
    let mut windows = output.windows(LOAD_ERROR.len());
    if let Some(at) = windows.position(|window| window == LOAD_ERROR) {
        output.truncate(at + LOAD_ERROR.len());
    }
    output.drain(..output.len().saturating_sub(OUTPUT_LIMIT));
}

/// Extracts the host from an author such as `Image Factory (https://factory.talos.dev/)`.
fn factory(author: &str) -> Option<String> {
    let url = author.rsplit_once(" (")?.1.strip_suffix(')')?;
    let host = url.split_once("://").map_or(url, |(_, host)| host);
    Some(host.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installers_output_omits_quoted_configuration() {
        let text = format!(
            "{}error loading machine configuration: unknown keys found during decoding:\n{}",
            "progress\n".repeat(100),
            "password: secret\n".repeat(100)
        );
        for size in [1, 20, text.len()] {
            let mut output = Vec::new();
            for chunk in text.as_bytes().chunks(size) {
                append_output(&mut output, chunk);
            }
            assert!(output.ends_with(LOAD_ERROR), "{size}");
            assert_eq!(output.len(), OUTPUT_LIMIT);
        }
    }
}
