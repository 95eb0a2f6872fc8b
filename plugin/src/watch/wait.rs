//! Polls and retries. No wait ends because the API server is briefly unavailable.

use std::time::Duration;

use http::Method;
use ichor_api::TalosMachine;
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tower::BoxError;

use crate::client::resources;
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::Error;
use crate::ui::interrupt::{self, Listening};
use crate::ui::io::Io;

/// How long an API server may take to restart, or a virtual IP to move.
const RESTART: Duration = Duration::from_mins(2);

/// The last failure to reach the API server. A restarted API server answers 403 or 404 until it
/// has loaded roles and CRDs.
#[derive(Default)]
pub(super) struct Outage(Option<Instant>);

impl Outage {
    pub fn note(&mut self) {
        self.0 = Some(Instant::now());
    }

    pub fn age(&self) -> Option<Duration> {
        Some(self.0?.elapsed())
    }

    pub fn is_recent(&self) -> bool {
        self.age().is_some_and(|age| age < RESTART)
    }

    fn explains(&mut self, error: &Error) -> bool {
        if error.is_outage() {
            self.note();
        }
        error.is_outage() || (self.is_recent() && matches!(error.code(), Some(403 | 404)))
    }
}

/// Repeats `check` until it returns a value. Returns `None` if a check after `limit` has none.
/// An outage ends the wait only if it outlasts `limit` by [`RESTART`].
pub async fn until<T>(
    interval: Duration,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<Option<T>, Error>,
) -> Result<Option<T>, Error> {
    let (started, mut outage) = (Instant::now(), Outage::default());
    loop {
        match check().await {
            Ok(None) if started.elapsed() < limit => {}
            Err(error)
                if outage.explains(&error) && started.elapsed() < limit.saturating_add(RESTART) => {
            }
            result => return result,
        }
        sleep(interval).await;
    }
}

/// Repeats `read` at least once, and for five seconds, while the API server fails. It may only be starting.
pub async fn retry_briefly<T>(mut read: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let (end, mut is_first) = (Instant::now() + Duration::from_secs(5), true);
    loop {
        match read().await {
            Err(error) if error.is_outage() && (is_first || Instant::now() < end) => {
                is_first = false;
            }
            result => return result,
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Waits until `select` returns a value for the TalosMachine `name`.
pub async fn for_machine<T>(
    session: &Session,
    name: &str,
    limit: Duration,
    mut select: impl FnMut(TalosMachine) -> Option<T>,
) -> Result<Option<T>, Error> {
    let check = async || resources::machine(session, name).await.map(&mut select);
    until(Duration::from_millis(250), limit, check).await
}

/// A session whose requests are repeated during an outage, for the steps between two waits.
pub fn through_outages(session: &Session) -> Session {
    let (client, limit) = (session.client(), session.limit.unwrap_or(Duration::MAX));
    let service = tower::service_fn(move |request| send(client.clone(), request, limit));
    session.with_client(Client::new(service, &session.namespace), RESTART)
}

async fn send(
    client: Client,
    request: http::Request<Body>,
    limit: Duration,
) -> Result<http::Response<Body>, BoxError> {
    let (head, body) = request.into_parts();
    let (body, started) = (body.collect_bytes().await?, Instant::now());
    let is_read = head.method == Method::GET || head.uri.path().ends_with("reviews");
    let (mut starting, mut rejected) = (0..0, 0..5);
    loop {
        let request = http::Request::from_parts(head.clone(), body.clone().into());
        let response =
            async { Ok(tokio::time::timeout(limit, client.send(request)).await??) }.await;
        let code = response.as_ref().ok().map(|r| r.status().as_u16());
        // Every patch and deletion names a UID, but a second creation would make a second object.
        let is_repeatable = is_read || head.method != Method::POST;
        // A write fails briefly during an election of etcd. The caller explains a lasting failure.
        let is_outage = is_repeatable
            && code.is_none_or(|code| code >= 500 && (is_read || rejected.next().is_some()));
        if is_outage && started.elapsed() < RESTART {
            starting = 0..5;
        } else if !matches!(code, Some(403 | 404)) || starting.next().is_none() {
            return response;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// How long admission may be unavailable after a control plane has lost power.
const ADMISSION_OUTAGE: Duration = Duration::from_secs(90);

/// Repeats `write` while admission is unavailable. Such a failure changes nothing.
pub async fn admitted<T>(
    io: &mut Io<'_>,
    write: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let started = Instant::now();
    let mut announced = false;
    loop {
        let error = match write().await {
            Err(error)
                if error.is_admission_unavailable() && started.elapsed() < ADMISSION_OUTAGE =>
            {
                error
            }
            result => return result,
        };
        if !std::mem::replace(&mut announced, true) {
            io.note(&format!(
                "The Ichor admission webhook is unavailable; retrying for up to {ADMISSION_OUTAGE:?}: {error}"
            ));
        }
        let _listening = Listening::begin();
        tokio::select! {
            () = interrupt::pressed() => return Err(Error::interrupted()),
            () = tokio::time::sleep(Duration::from_secs(2)) => {}
        }
    }
}

/// Waits until an Ichor object `has_change`. A missing object is null. A review can take days.
pub async fn for_sync(
    session: &Session,
    action: Action,
    name: &str,
    has_change: impl Fn(&Value) -> bool,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let mut note = Some("Waiting for the change to be merged and synced.");
    let check = async || {
        let object = match resources::object(session, action.resource(), action.kind(), name).await
        {
            Err(error) if error.is_missing() && has_change(&Value::Null) => Value::Null,
            read => read?,
        };
        note.take()
            .filter(|_| !has_change(&object))
            .inspect(|note| io.note(note));
        Ok(has_change(&object).then_some(()))
    };
    until(Duration::from_secs(2), Duration::MAX, check)
        .await
        .map(drop)
}

/// Waits until an object that a pull request adds `exists`. A review can take days, so only Ctrl-C or a
/// permanent error ends the wait.
pub async fn for_creation(
    exists: impl AsyncFn() -> Result<bool, Error>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    io.note("Waiting for the change to be merged and synced.");
    let check = async || Ok(exists().await?.then_some(()));
    until(Duration::from_secs(2), Duration::MAX, check).await?;
    Ok(())
}

/// Paces the attempts of a conditional write. Each status update by the agent makes one fail.
#[derive(Default)]
pub struct Attempts(u32);

impl Attempts {
    /// Waits a moment, and returns whether to try again.
    pub async fn again(&mut self) -> bool {
        self.0 += 1;
        sleep(Duration::from_millis(self.0.into())).await;
        self.0 < 100
    }
}
