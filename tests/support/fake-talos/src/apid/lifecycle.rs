//! `ImageService`, `LifecycleService` and the resources that describe a simulated machine's image.

use futures::{StreamExt as _, stream};
use ichor_talos::proto::machine::image_service_server::ImageService;
use ichor_talos::proto::machine::lifecycle_service_install_progress::Response as Progress;
use ichor_talos::proto::machine::lifecycle_service_server::LifecycleService;
use ichor_talos::proto::machine::{
    ImageServicePullRequest, ImageServicePullResponse, LifecycleServiceInstallProgress,
    LifecycleServiceUpgradeRequest, LifecycleServiceUpgradeResponse,
};
use ichor_talos::proto::specs;
use prost::Message as _;
use serde_json::json;
use tonic::{Request, Response, Status, async_trait};

use super::{Access, Answers, Apid};
use crate::Node;

#[async_trait]
impl ImageService for Apid {
    type PullStream = Answers<ImageServicePullResponse>;

    async fn pull(
        &self,
        request: Request<ImageServicePullRequest>,
    ) -> Result<Response<Self::PullStream>, Status> {
        let image = request.get_ref().image_ref.clone();
        let namespace = request.get_ref().containerd.unwrap_or_default().namespace();
        let written = json!({"image_ref": image, "namespace": namespace.as_str_name()});
        self.call(
            "Pull",
            Access::Operate,
            &request,
            written,
            |caller| async move {
                // Talos 1.13 retries these errors.
                if caller.node.version() < crate::TalosVersion::V1_14
                    && let Some(error) =
                        crate::network::mirror_error(&caller.node.active_config(), &image)
                {
                    caller.node.log(&format!(
                        "retrying error: failed to pull image {image:?}: {error}"
                    ));
                    tokio::time::sleep(std::time::Duration::from_mins(20)).await;
                }
                // The mirror lacks the image, and the fallback to the registry itself times out.
                if image.ends_with("-nonexistent")
                    && caller.node.active_config().contains("airgap.example")
                {
                    tokio::time::sleep(std::time::Duration::from_secs(20)).await;
                }
                // A progress message has no name.
                let names = [String::new(), caller.node.pull(&image)?];
                Ok(stream::iter(names.map(|name| Ok(ImageServicePullResponse { name }))).boxed())
            },
        )
        .await
    }
}

#[async_trait]
impl LifecycleService for Apid {
    type UpgradeStream = Answers<LifecycleServiceUpgradeResponse>;

    async fn upgrade(
        &self,
        request: Request<LifecycleServiceUpgradeRequest>,
    ) -> Result<Response<Self::UpgradeStream>, Status> {
        let image = request
            .get_ref()
            .source
            .clone()
            .unwrap_or_default()
            .image_name;
        let written = json!({"image_name": image});
        self.call(
            "Upgrade",
            Access::Admin,
            &request,
            written,
            |caller| async move {
                let exit = caller.node.install(&image)?.await.ok().flatten();
                let (code, output) =
                    exit.ok_or_else(|| Status::unavailable("the machine went down"))?;
                let messages =
                    [Progress::Message(output), Progress::ExitCode(code)].map(|response| {
                        let progress = Some(LifecycleServiceInstallProgress {
                            response: Some(response),
                        });
                        Ok(LifecycleServiceUpgradeResponse { progress })
                    });
                Ok(stream::iter(messages).boxed())
            },
        )
        .await
    }
}

/// The IDs and specs of the resources of `kind`, if this module serves that kind.
pub(super) fn resources(node: &Node, kind: &str) -> Option<Vec<(String, Vec<u8>)>> {
    let system = node.system();
    Some(match kind {
        "SecurityStates.talos.dev" => {
            let spec = specs::SecurityState {
                secure_boot: system.secure_boot,
                pcr_signing_key_fingerprint: if system.signed { "AB:CD" } else { "" }.to_owned(),
                booted_with_uki: system.uki,
            };
            vec![("securitystate".to_owned(), spec.encode_to_vec())]
        }
        "ServicePIDs.runtime.talos.dev" => Vec::from_iter(
            node.is_installing()
                .then(|| ("installer".to_owned(), Vec::new())),
        ),
        "ExtensionStatuses.runtime.talos.dev" => {
            let extensions = system
                .extensions
                .into_iter()
                .map(|name| specs::ExtensionMetadata {
                    name,
                    ..Default::default()
                });
            let schematic = system.schematic.map(|version| specs::ExtensionMetadata {
                name: "schematic".to_owned(),
                version,
                author: format!("Image Factory (https://{}/)", system.factory),
                extra_info: json!({"overlay": {"name": system.overlay}, "customization": {"extraKernelArgs": system.kernel_args}})
                    .to_string(),
            });
            let all = extensions.chain(schematic).map(Some).enumerate();
            all.map(|(id, metadata)| {
                (
                    id.to_string(),
                    specs::Extension { metadata }.encode_to_vec(),
                )
            })
            .collect()
        }
        _ => return None,
    })
}
