//! Pulls a machine's installer in the background, so that a slow registry delays no pause or cancellation.

use std::time::Duration;

use ichor_api::installation::InstallReason;
use ichor_talos::lifecycle::Namespace;
use ichor_talos::{CallError, TalosClient};
use kube::ResourceExt as _;
use tokio::sync::OwnedMutexGuard;
use tokio_util::task::AbortOnDropHandle;

use super::messages::refusal;
use crate::procedures::reboot::{Refusal, Subject};
use crate::runtime::context::{Context, ObjectState, part_key};
use crate::runtime::settings::Settings;

/// Talos deletes an unused image after about an hour.
const KEPT_FOR: Duration = Duration::from_mins(20);

#[derive(Default)]
pub struct Pull {
    image: String,
    task: Option<AbortOnDropHandle<Result<String, CallError>>>,
    /// When the last attempt ended, and its result.
    last: Option<(Duration, Result<String, CallError>)>,
}

impl ObjectState for Pull {
    fn new(_: &Settings) -> Self {
        Self::default()
    }
}

impl Pull {
    /// The pull of `image` on the subject's machine. A pull of another image is canceled.
    pub async fn of(ctx: &Context, subject: Subject<'_>, image: &str) -> OwnedMutexGuard<Self> {
        let key = part_key(&subject.operation.uid().unwrap_or_default(), subject.name);
        let mut pull = ctx.state::<Self>(&key).lock_owned().await;
        if pull.image != image {
            *pull = Self {
                image: image.to_owned(),
                ..Self::default()
            };
        }
        pull
    }

    /// The image's name with its digest, if it was pulled recently.
    pub fn resolved(&self, ctx: &Context) -> Option<&str> {
        let (at, result) = self.last.as_ref()?;
        result
            .as_deref()
            .ok()
            .filter(|_| ctx.clock.now().saturating_sub(*at) < KEPT_FOR)
    }

    /// Makes the next [`Self::poll`] ask the machine again.
    pub fn forget(&mut self) {
        self.last = None;
    }

    /// Starts or retries the pull if that is due, and waits briefly for it.
    pub async fn poll(&mut self, ctx: &Context, talos: &TalosClient) -> Result<(), Refusal> {
        let backs_off = matches!(&self.last, Some((at, Err(_))) if ctx.clock.now().saturating_sub(*at) < ctx.settings.retry);
        if self.task.is_none() && !backs_off && self.resolved(ctx).is_none() {
            let (talos, image, deadline) = (
                talos.clone(),
                self.image.clone(),
                ctx.settings.pull_deadline,
            );
            let task =
                tokio::spawn(
                    async move { talos.pull_image(&image, Namespace::System, deadline).await },
                );
            self.task = Some(AbortOnDropHandle::new(task));
        }
        if let Some(task) = &mut self.task
            && let Ok(ended) = tokio::time::timeout(ctx.settings.etcd_deadline, task).await
        {
            self.task = None;
            self.last = ended.ok().map(|result| (ctx.clock.now(), result));
        }
        let image = &self.image;
        match &self.last {
            _ if self.resolved(ctx).is_some() => Ok(()),
            Some((_, Err(error))) => Err(refusal(
                InstallReason::InstallerUnavailable,
                format!(
                    "cannot pull {image}: {error}. Ichor keeps trying. Check that the version is published and that the machine can reach the registry"
                ),
            )),
            _ => Err(refusal(
                InstallReason::PullingInstaller,
                format!("pulling {image}"),
            )),
        }
    }
}
