//! Reads and checks one machine's Kubernetes settings, both in the preflight and before each call.

use ichor_api::conditions::BlockedReason;
use ichor_api::kubernetes::KubernetesReason::{
    ConfigurationInProgress, ImageUnavailable, PullingImages, RemovedFeatureInUse,
};
use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::virtual_ip::{StillWithdrawn, is_withdrawn};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_talos::TalosClient;
use ichor_talos::lifecycle::Namespace;
use ichor_text::printable;
use ichor_text::shell::Command;
use ichor_upgrade::Version;
use ichor_upgrade::kubernetes::{Component, PathError, image_version, removed, retag};
use serde_json::{Value, json};

use crate::engine::pull::{NotPulled, Pull};
use crate::engine::state::Slot;
use crate::probe::api_server::{self, Serving};
use crate::probe::components::{self, ComponentError, Images};
use crate::probe::facts::{Answer, TargetFact};
use crate::probe::look;
use crate::runtime::context::Context;
use ichor_rules::disruption::{duplicate, reported_duplicate};

/// Connects to the machine, and checks that it is the recorded one and has finished booting.
pub async fn connect(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
) -> Result<(Box<Answer>, TalosClient), Obstacle> {
    use BlockedReason::{CredentialsInvalid, IdentityMismatch, NodeUnreachable, OtherMayLeave};
    if let Some(other) = reported_duplicate(cluster) {
        return Err(Obstacle::preflight(duplicate(other.to_owned())));
    }
    let is_managed =
        machine.has_finalizer() && belonging(machine, Some(cluster)) == Belonging::Governed;
    let config = ctx.credentials.talos(cluster).await;
    let (reason, message) = match look(ctx, machine, config.as_deref(), false).await {
        (TargetFact::Answers(answer), Some(talos))
            if is_managed && machine.identity().node_id.as_ref() == Some(&answer.node_id) =>
        {
            if answer.running {
                return Ok((answer, talos));
            }
            (
                OtherMayLeave,
                format!("the machine is in the Talos stage {}", answer.stage),
            )
        }
        (TargetFact::Silent { why }, _) => (NodeUnreachable, why),
        (TargetFact::Credentials { why }, _) => (CredentialsInvalid, why),
        _ => (
            IdentityMismatch,
            "the machine at spec.address is not a known member of this cluster".to_owned(),
        ),
    };
    Err(Obstacle::new(reason, printable(&message)))
}

/// One machine's configuration and images. It contains keys, so it has no `Debug`.
pub struct Inspection {
    pub answer: Box<Answer>,
    pub talos: TalosClient,
    pub configuration: String,
    pub images: Images,
    pub serving: Serving,
    /// The next boot would use another configuration than the active one.
    has_pending_change: bool,
}

impl Inspection {
    pub async fn read(
        ctx: &Context,
        cluster: &TalosCluster,
        machine: &TalosMachine,
    ) -> Result<Self, Obstacle> {
        let (answer, talos) = connect(ctx, cluster, machine).await?;
        let (configuration, persistent) =
            talos.configurations().await.map_err(ComponentError::from)?;
        let has_pending_change = match persistent {
            Some(persistent) => persistent != configuration,
            None => talos.has_changed().await.map_err(ComponentError::from)?,
        };
        let images = components::enabled(&talos).await?;
        for (component, is_required) in [
            (Component::Kubelet, true),
            (Component::ApiServer, machine.is_control_plane()),
        ] {
            if is_required && !images.contains_key(&component) {
                return Err(ComponentError::Missing(component).into());
            }
        }
        Ok(Self {
            serving: Box::pin(api_server::serving(ctx, machine, &talos)).await,
            answer,
            talos,
            configuration,
            images,
            has_pending_change,
        })
    }

    /// Talos replaces the whole configuration, which would discard a staged one or keep a trial.
    pub(super) fn check_settled(&self) -> Result<(), Obstacle> {
        if is_withdrawn(&self.configuration) {
            return Err(Obstacle::preflight(StillWithdrawn));
        }
        if !self.has_pending_change {
            return Ok(());
        }
        let message = "the machine has a staged configuration, which a reboot applies, or runs a trial, which ends within minutes";
        Err(Obstacle::new(ConfigurationInProgress, message))
    }

    /// Checks that every component can change to `version`. Only a user may lower a patch version.
    pub fn check(&self, version: &Version, is_automatic: bool) -> Result<(), Obstacle> {
        self.check_settled()?;
        let documents = components::documents(&self.configuration)?;
        let mut settings = Vec::new();
        for (&component, image) in &self.images {
            let current = image_version(image).ok_or(ComponentError::Untagged(component))?;
            component
                .check_path(&current, version)
                .map_err(Obstacle::preflight)?;
            if is_automatic && current > *version {
                return Err(Obstacle::preflight(PathError::Downgrade(
                    component, current,
                )));
            }
            settings.extend(removed::settings(&documents, component, &current, version));
        }
        if settings.is_empty() {
            return self.check_digests(&documents, version);
        }
        let message = format!(
            "Kubernetes {version} does not support these settings: {}. Remove them from the machine configuration",
            settings.join(", ")
        );
        Err(Obstacle::new(RemovedFeatureInUse, message))
    }

    /// A digest is a decision to run exactly that image, which only the user may give up.
    fn check_digests(&self, documents: &[Value], version: &Version) -> Result<(), Obstacle> {
        let patches = self.images.keys().filter_map(|component| {
            let (image, _) = component.image(documents)?.split_once('@')?;
            let (index, path) = component.locate(documents)?;
            let patch = match path {
                [section, field] => json!({*section: {*field: {"image": image}}}),
                _ => json!({"apiVersion": "v1alpha1", "kind": documents[index]["kind"], "image": image}),
            };
            (image_version(image).as_ref() != Some(version)).then_some((component.name(), patch))
        });
        let (names, patches): (Vec<_>, Vec<_>) = patches.unzip();
        if names.is_empty() {
            return Ok(());
        }
        let command = Command::new("talosctl -n")
            .arg(&self.talos.address().host)
            .words("patch machineconfig");
        let command = patches
            .iter()
            .fold(command, |command, patch| command.flag("--patch", patch));
        Err(Obstacle::preflight(format!(
            "the upgrade would drop the digest that pins the image of {}. To continue with tags only: {command}",
            names.join(", ")
        )))
    }
}

/// Pulls `version` of each image. Talos skips those that it already has.
pub async fn pull(
    ctx: &Context,
    operation: &ichor_api::TalosOperation,
    pull: Slot<Pull>,
    talos: &TalosClient,
    images: &Images,
    version: &Version,
) -> Result<(), Obstacle> {
    let polled = Pull::of(pull, retagged(images, version))
        .await
        .poll(ctx, talos, operation)
        .await;
    polled.map_err(|why| match why {
        NotPulled::Pulling => Obstacle::new(PullingImages, format!("pulling the images of Kubernetes {version}")),
        NotPulled::Failed(image, error) => {
            let message = format!("failed to pull {image}: {error}. Check the version and the registry; the agent keeps retrying");
            Obstacle::new(ImageUnavailable, printable(&message))
        }
    })
}

/// `version` of each image, with its containerd namespace.
pub fn retagged(images: &Images, version: &Version) -> Vec<(String, Namespace)> {
    let images = images.iter().map(|(&component, image)| {
        let namespace = if component == Component::Kubelet {
            Namespace::System
        } else {
            Namespace::Cri
        };
        (retag(image, version), namespace)
    });
    images.collect()
}
