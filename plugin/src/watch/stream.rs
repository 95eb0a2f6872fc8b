//! Lists and then watches one kind of object, and reconnects after an outage.

use std::fmt::Debug;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use ichor_k8s::Namespaced;
use ichor_k8s::decode::Buffered;
use kube::api::Api;
use kube::runtime::utils::Backoff;
use kube::runtime::{WatchStreamExt as _, watcher};
use tokio::time::Instant;

use crate::ui::error::{Error, Request, chain};
use crate::watch::wait::Outage;

/// The longest delay before a watch is retried. A person is waiting for the result.
const RECONNECT: Duration = Duration::from_secs(2);

/// How long an API server may refuse watches during an orderly restart.
const SHUTDOWN: Duration = Duration::from_secs(30);

/// Delays that double up to [`RECONNECT`].
#[derive(Default)]
struct Reconnect(Duration);

impl Iterator for Reconnect {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.0 = (self.0 * 2).clamp(RECONNECT / 4, RECONNECT);
        Some(self.0)
    }
}

impl Backoff for Reconnect {
    fn reset(&mut self) {
        self.0 = Duration::ZERO;
    }
}

/// An event from a watch.
#[derive(Debug)]
pub enum Change<K> {
    /// The complete current list of objects.
    All(Vec<K>),
    /// An object was created or updated.
    Applied(K),
    /// An object was deleted.
    Gone(K),
    /// The watch was interrupted for this reason, and is reconnecting.
    Interrupted(String),
}

/// Lists and then watches. If the watch cannot resume, lists again so that no change is missed.
/// Ends only if the request is forbidden or the resource does not exist.
pub fn changes<K: Namespaced>(
    client: kube::Client,
    namespace: Option<&str>,
    field: &str,
    value: Option<&str>,
) -> impl Stream<Item = Result<Change<K>, Error>> + use<K> {
    let api: Api<Buffered<K>> = match namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };
    let config = watcher::Config {
        field_selector: value.map(|value| format!("{field}={value}")),
        ..watcher::Config::default()
    };
    let [list, watch] = ["list", "watch"].map(|verb| Request::of_path(verb, api.resource_url()));
    let mut listed: Vec<K> = Vec::new();
    let (mut outage, mut failing_since) = (Outage::default(), Instant::now());
    watcher(api, config)
        .backoff(Reconnect::default())
        .filter_map(move |event| {
            let change = match event {
                Ok(watcher::Event::Init) => {
                    listed.clear();
                    None
                }
                Ok(watcher::Event::InitApply(object)) => {
                    listed.push(object.0);
                    None
                }
                Ok(watcher::Event::InitDone) => Some(Ok(Change::All(std::mem::take(&mut listed)))),
                Ok(watcher::Event::Apply(object)) => Some(Ok(Change::Applied(object.0))),
                Ok(watcher::Event::Delete(object)) => Some(Ok(Change::Gone(object.0))),
                // A restarted API server cannot resume a watch. The watcher lists again.
                Err(watcher::Error::WatchError(status)) if status.code == 410 => None,
                Err(error) => {
                    if outage.age().is_none_or(|age| age > RECONNECT * 5) {
                        failing_since = Instant::now();
                    }
                    let is_restart = is_restart(&error) && failing_since.elapsed() < SHUTDOWN;
                    let cause = chain(&error);
                    match lasting_error(error, &list, &watch) {
                        None => {
                            outage.note();
                            (!is_restart).then_some(Ok(Change::Interrupted(cause)))
                        }
                        Some(error) if outage.is_recent() => {
                            Some(Ok(Change::Interrupted(error.to_string())))
                        }
                        Some(error) => Some(Err(error)),
                    }
                }
            };
            futures::future::ready(change)
        })
}

/// Whether an API server that stops or starts has asked for another attempt.
fn is_restart(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchError, WatchFailed, WatchStartFailed};
    matches!(
        error,
        InitialListFailed(kube::Error::Api(status))
            | WatchStartFailed(kube::Error::Api(status))
            | WatchFailed(kube::Error::Api(status))
            | WatchError(status) if matches!(status.code, 429 | 503)
    )
}

/// Forbidden and not-found errors end the watch. All other errors are retried.
fn lasting_error(error: watcher::Error, list: &Request, watch: &Request) -> Option<Error> {
    let (request, source) = match error {
        watcher::Error::InitialListFailed(source) => (list, source),
        watcher::Error::WatchStartFailed(source) | watcher::Error::WatchFailed(source) => {
            (watch, source)
        }
        _ => return None,
    };
    let error = Error::api(request.clone(), source);
    (error.is_forbidden() || error.is_not_found()).then_some(error)
}

#[cfg(test)]
mod tests {
    use ichor_fake_kubernetes::{Api, Failure, RequestFault};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_restarting_api_server_is_reported_only_if_it_lasts_and_without_a_dump() {
        let (api, started) = (Api::default(), Instant::now());
        let failure = Failure::new(503, "ServiceUnavailable", "shutting down");
        api.intercept(move |_| Some(RequestFault::Fail(failure.clone())));
        let watch = changes::<ichor_api::TalosOperation>(api.client(), None, "", None);
        let Some(Ok(Change::Interrupted(cause))) = Box::pin(watch).next().await else {
            panic!("the watch has ended");
        };
        assert!(started.elapsed() >= SHUTDOWN);
        assert_eq!(
            cause,
            "failed to perform initial object list: shutting down (503 ServiceUnavailable)"
        );
    }

    #[tokio::test]
    async fn an_expired_watch_is_listed_again_promptly_and_without_a_warning() {
        assert_eq!(Reconnect::default().take(100).max(), Some(RECONNECT));

        let (api, expired) = (Api::default(), Failure::new(410, "Expired", "too old"));
        let event = serde_json::json!({"type": "ERROR", "object": expired.0});
        api.intercept(move |request| {
            let is_watch = request.uri().to_string().contains("watch=true");
            is_watch.then(|| RequestFault::Respond(200, format!("{event}\n")))
        });
        let watch = changes::<ichor_api::TalosOperation>(api.client(), None, "", None);
        let seen: Vec<_> = watch.take(2).map(Result::unwrap).collect().await;
        assert!(
            matches!(seen[..], [Change::All(_), Change::All(_)]),
            "{seen:?}"
        );
    }
}
