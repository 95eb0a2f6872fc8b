//! Pulls images on a machine in the background, so that a slow registry delays no pause or cancellation.

use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_talos::lifecycle::Namespace;
use ichor_talos::{CallError, TalosClient};
use tokio::sync::OwnedMutexGuard;
use tokio_util::task::AbortOnDropHandle;

use super::state::Slot;
use crate::runtime::context::Context;
use crate::safeguards::mode::{self, Work};

/// Talos deletes an unused image after about an hour.
const KEPT_FOR: Duration = Duration::from_mins(20);

/// The Image Factory sends nothing while it builds an installer for the first time, so pulls time out.
const BUILD_TIME: Duration = Duration::from_mins(10);

/// Whether the registry was slow or had an internal error, as opposed to refusing the pull.
fn is_slow(error: &CallError) -> bool {
    let signs = [
        "timeout",
        "deadline exceeded",
        "EOF",
        ": 500 ",
        ": 502 ",
        ": 503 ",
        ": 504 ",
    ];
    let is_connected = |text: &str| !text.contains("dial tcp");
    matches!(error, CallError::Refused { message, .. } if is_connected(message) && signs.iter().any(|sign| message.contains(sign)))
}

/// The last image's name with its digest, or the image that failed.
type Pulled = Result<String, (String, CallError)>;

/// Why the machine does not have the images yet.
pub enum NotPulled {
    Pulling,
    /// The last attempt failed on this image. It is retried.
    Failed(String, CallError),
}

#[derive(Default)]
pub struct Pull {
    images: Vec<(String, Namespace)>,
    /// Ends without a result when the cluster switches to `Observe` mode.
    task: Option<AbortOnDropHandle<Option<Pulled>>>,
    /// When the last attempt ended, and its result.
    last: Option<(Duration, Pulled)>,
    /// When the first attempt began.
    started: Option<Duration>,
}

impl Pull {
    /// Uses `pull` for `images`. A pull of other images is canceled.
    pub async fn of(pull: Slot<Self>, images: Vec<(String, Namespace)>) -> OwnedMutexGuard<Self> {
        let mut pull = pull.lock_owned().await;
        if pull.images != images {
            *pull = Self {
                images,
                ..Self::default()
            };
        }
        pull
    }

    /// The last image's name with its digest, if all images were pulled recently.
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

    /// Starts or retries the pull if that is due.
    pub async fn start(&mut self, ctx: &Context, talos: &TalosClient, operation: &TalosOperation) {
        let backs_off = matches!(&self.last, Some((at, Err(_))) if ctx.clock.now().saturating_sub(*at) < ctx.settings.retry);
        let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
        let cluster = &operation.spec.cluster_ref.name;
        // The operation reports a refusal in its next pass.
        if self.task.is_none()
            && !backs_off
            && self.resolved(ctx).is_none()
            && let Ok(admitted) = mode::admit(ctx, namespace, cluster, Work::New).await
        {
            let (talos, images, deadline) = (
                talos.clone(),
                self.images.clone(),
                ctx.settings.pull_deadline,
            );
            let pull = async move {
                let mut resolved = String::new();
                for (image, namespace) in images {
                    let pulled = talos.pull_image(&image, namespace, deadline).await;
                    resolved = pulled.map_err(|error| (image, error))?;
                }
                Pulled::Ok(resolved)
            };
            self.started.get_or_insert(ctx.clock.now());
            let observed = until_observed(ctx.clone(), namespace.to_owned(), cluster.clone());
            self.task = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                let _admitted = admitted;
                tokio::select! {
                    biased;
                    pulled = pull => Some(pulled),
                    () = observed => None,
                }
            })));
        }
    }

    /// Like [`Self::start`], and waits briefly for the pull.
    pub async fn poll(
        &mut self,
        ctx: &Context,
        talos: &TalosClient,
        operation: &TalosOperation,
    ) -> Result<(), NotPulled> {
        self.start(ctx, talos, operation).await;
        if let Some(task) = &mut self.task
            && let Ok(ended) = tokio::time::timeout(ctx.settings.etcd_deadline, task).await
        {
            self.task = None;
            self.last = ended.ok().flatten().map(|result| (ctx.clock.now(), result));
        }
        let may_build = |at: Duration| self.started.is_some_and(|first| at < first + BUILD_TIME);
        match &self.last {
            _ if self.resolved(ctx).is_some() => Ok(()),
            Some((at, Err((_, error)))) if is_slow(error) && may_build(*at) => {
                Err(NotPulled::Pulling)
            }
            Some((_, Err((image, error)))) => Err(NotPulled::Failed(image.clone(), error.clone())),
            _ => Err(NotPulled::Pulling),
        }
    }
}

async fn until_observed(ctx: Context, namespace: String, cluster: String) {
    loop {
        tokio::time::sleep(ctx.settings.wipe_poll).await;
        if ctx.observed_cluster(&namespace, &cluster).is_some() {
            return;
        }
    }
}
