//! The connection to the API server. All requests of a command share its credentials, timeout
//! and request log.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use ichor_api::TalosCluster;
use ichor_api::names::{self, OVERRIDE_RECEIPT};
use ichor_diagnosis::Given;
use ichor_diagnosis::age::Clock;
use ichor_k8s::page::Page;
use ichor_k8s::{DirectReader, Namespaced, Object};
use ichor_text::shell::Command;
use ichor_upgrade::Version;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::client::Body;
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::BoxError;

use crate::client::flags::{ConnectionFlags, Timeout};
use crate::client::kubeconfig::Resolved;
use crate::client::percent::encode;
use crate::ui::error::{Error, Request};
use crate::ui::format::Format;
use crate::ui::io::{Env, Io};
use crate::ui::notes::Notes;

/// The page size of lists, as in kubectl.
const PAGE: u32 = 500;

/// How far a dry run goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Make the change
    #[default]
    None,
    /// Only show the plan
    Client,
    /// Submit the change to the API server without persisting it
    Server,
}

impl DryRun {
    /// The suffix of a result.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }
}

/// The previous minor version, whose agent acts on every request of this plugin.
const OLDEST_AGENT: &str = "0.3.0";

/// The verbosity at which every request is logged, as in kubectl.
const SHOW_REQUESTS: u8 = 6;

/// State collected from responses: notes for the user, and the offset of the API server's clock.
#[derive(Debug, Default)]
struct Journal {
    notes: Notes,
    override_receipts: usize,
    ahead: SignedDuration,
    /// When the API server stopped responding.
    silent_since: Option<Timestamp>,
}

/// A connection to the API server.
#[derive(Clone)]
pub struct Session {
    client: Client,
    /// The default namespace for requests.
    pub namespace: String,
    /// The connection flags of this run.
    pub given: Given,
    /// The environment of this run.
    pub env: Env,
    /// Identifies the cluster by its context or server address.
    pub place: String,
    /// The timeout of each request.
    pub limit: Option<Duration>,
    /// Applies to every write of the session.
    pub(crate) dry_run: DryRun,
    /// Whether the command changes something, unless it is a dry run.
    pub(crate) writes: bool,
    /// Whether the user has given every confirmation in advance.
    pub(crate) yes: bool,
    /// `--override`.
    pub overridden: bool,
    /// `--watch` of a command that writes.
    pub(crate) watch: bool,
    /// Whether a person can answer a prompt, such as that of Git's credential helper.
    pub(crate) interactive: bool,
    journal: Arc<Mutex<Journal>>,
}

impl Session {
    /// Creates a client from a resolved kubeconfig. Runs any credential plugin; sends no request.
    pub fn connect(resolved: Resolved, timeout: Timeout, verbosity: u8) -> Result<Self, Error> {
        let Resolved { config, place } = resolved;
        let namespace = config.default_namespace.clone();
        let inner = ichor_k8s::connect::multiplexed(config)?;
        Ok(Self::over(inner, namespace, place, timeout, verbosity))
    }

    /// A session over an existing client.
    pub fn over(
        inner: Client,
        namespace: String,
        place: String,
        timeout: Timeout,
        verbosity: u8,
    ) -> Self {
        let journal = Arc::new(Mutex::new(Journal::default()));
        let (shared, show) = (Arc::clone(&journal), verbosity >= SHOW_REQUESTS);
        let observer = tower::service_fn(move |request| {
            observe(inner.clone(), Arc::clone(&shared), show, request)
        });
        Self {
            client: Client::new(observer, namespace.clone()),
            given: crate::client::flags::given(&ConnectionFlags::default(), &namespace),
            place,
            namespace,
            env: Env::default(),
            limit: timeout.0,
            dry_run: DryRun::None,
            writes: false,
            yes: false,
            overridden: false,
            watch: false,
            interactive: false,
            journal,
        }
    }

    /// The same session over `client`, whose requests may take `extra` time.
    pub(crate) fn with_client(&self, client: Client, extra: Duration) -> Self {
        let limit = self.limit.map(|limit| limit.saturating_add(extra));
        Self {
            client,
            limit,
            ..self.clone()
        }
    }

    /// Whether writes are only previewed.
    pub(crate) fn is_dry(&self) -> bool {
        self.dry_run != DryRun::None
    }

    /// Whether the command follows its work after the write.
    pub(crate) fn follows(&self) -> bool {
        self.watch && !self.is_dry()
    }

    /// The same session, with writes that only pass through admission.
    pub(crate) fn probing(&self) -> Self {
        Self {
            dry_run: DryRun::Server,
            ..self.clone()
        }
    }

    /// The client, for typed calls; wrap them in [`Session::bounded`].
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// The uncached reader that provides the counts for the rules.
    pub fn reader(&self) -> DirectReader {
        let limit = self.limit.unwrap_or(Duration::from_hours(24));
        DirectReader::with_deadline(self.client(), limit).with_pages_of(PAGE)
    }

    /// Runs `call` with the request timeout, and adds `request` to any error.
    pub async fn bounded<T>(
        &self,
        request: Request,
        call: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, Error> {
        let outcome = match self.limit {
            None => call.await,
            Some(limit) => tokio::time::timeout(limit, call)
                .await
                .map_err(|_| Error::timeout(&request, limit))?,
        };
        outcome.map_err(|source| Error::api(request, source))
    }

    /// Reads `path`, which requires the RBAC `verb`.
    pub async fn fetch<T: DeserializeOwned>(
        &self,
        verb: &'static str,
        path: &str,
    ) -> Result<T, Error> {
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(kube::Error::HttpError);
        let call = async { self.client.request(request?).await };
        self.bounded(Request::of_path(verb, path), call).await
    }

    /// Lists every object under `path`. `query` has additional parameters, each starting with `&`.
    pub async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &str,
    ) -> Result<Vec<T>, Error> {
        self.select(path, query, Some).await
    }

    /// Like [`Self::list`], and collects only the results of `keep`.
    pub async fn select<D: DeserializeOwned, T>(
        &self,
        path: &str,
        query: &str,
        mut keep: impl FnMut(D) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let mut items: Vec<T> = Vec::new();
        let mut next = String::new();
        loop {
            let url = format!("{path}?limit={PAGE}{query}{next}");
            let page: Page = self.fetch("list", &url).await?;
            let token = page.decode(|item| items.extend(keep(item)));
            match token.map_err(|source| Error::api(Request::of_path("list", &url), source))? {
                Some(token) => next = format!("&continue={}", encode(&token)),
                None => return Ok(items),
            }
        }
    }

    /// The object at `path`.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.fetch("get", path).await
    }

    /// Creates `object` in the session's namespace.
    pub async fn create<K: Object + Serialize>(
        &self,
        object: &K,
        field_manager: Option<&str>,
    ) -> Result<K, Error> {
        if self.dry_run == DryRun::Client {
            return Ok(object.clone());
        }
        let params = PostParams {
            dry_run: self.is_dry(),
            field_manager: field_manager.map(str::to_owned),
        };
        self.post(Some(&self.namespace), object, &params).await
    }

    async fn post<K: Object + Serialize>(
        &self,
        namespace: Option<&str>,
        object: &K,
        params: &PostParams,
    ) -> Result<K, Error> {
        let path = K::url_path(&(), namespace);
        let mut request = Request::of_path("create", &path);
        request.name.clone_from(&object.meta().name);
        let call = async {
            let body = serde_json::to_vec(object).map_err(kube::Error::SerdeError)?;
            let built = kube::core::Request::new(path).create(params, body);
            self.client
                .request(built.map_err(kube::Error::BuildRequest)?)
                .await
        };
        self.bounded(request, call).await
    }

    /// Sends a merge patch. Returns `None` in a client dry run.
    pub async fn patch<K: Resource + Clone + DeserializeOwned + Debug>(
        &self,
        api: &Api<K>,
        name: &str,
        patch: &Value,
    ) -> Result<Option<K>, Error> {
        if self.dry_run == DryRun::Client {
            return Ok(None);
        }
        let params = PatchParams {
            dry_run: self.is_dry(),
            field_manager: Some(names::FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let request = Request::of_path("patch", &format!("{}/{name}", api.resource_url()));
        self.bounded(request, api.patch(name, &params, &Patch::Merge(patch)))
            .await
            .map(Some)
    }

    /// Deletes the object `name` if it has this `uid` and, if one is given, this `resource_version`.
    pub async fn delete<K: Resource + Clone + DeserializeOwned + Debug>(
        &self,
        api: &Api<K>,
        name: &str,
        uid: Option<String>,
        resource_version: Option<String>,
    ) -> Result<(), Error> {
        let mut params = DeleteParams::default().preconditions(Preconditions {
            uid,
            resource_version,
        });
        params.dry_run = self.is_dry();
        let request = Request::of_path("delete", &format!("{}/{name}", api.resource_url()));
        if self.dry_run != DryRun::Client {
            self.bounded(request, api.delete(name, &params)).await?;
        }
        Ok(())
    }

    /// The API of the kind `K` in the session's namespace.
    pub fn api<K: Namespaced>(&self) -> Api<K> {
        Api::namespaced(self.client(), &self.namespace)
    }

    /// Asks the API server about a user or a permission.
    pub async fn review<K: Object + Serialize>(&self, question: &K) -> Result<K, Error> {
        self.post(None, question, &PostParams::default()).await
    }

    fn journal(&self) -> std::sync::MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes `io` print the API server's warnings and, if enabled, the request log.
    pub fn report_to(&self, io: &mut Io<'_>) {
        io.notes = self.journal().notes.clone();
    }

    /// Queues a warning, unless it has been shown before.
    pub fn warn(&self, text: String) {
        self.journal().notes.warn(text);
    }

    /// Compares the plugin with the agent that wrote the status of `cluster`. Warns once if that agent
    /// is newer, and refuses a command that writes if that agent is too old to act on every request.
    pub fn check_agent(&self, cluster: &TalosCluster) -> Result<(), Error> {
        let Some(status) = cluster.status.as_ref().filter(|s| !s.conditions.is_empty()) else {
            return Ok(());
        };
        let text = status.agent_version.as_deref().unwrap_or("0.1.0");
        let versions = [text, OLDEST_AGENT, env!("CARGO_PKG_VERSION")].map(str::parse::<Version>);
        match versions {
            [Ok(agent), _, Ok(plugin)] if agent > plugin => self.warn(format!(
                "the Ichor agent ({agent}) is newer than this plugin ({plugin}), so the results may be wrong or incomplete. To upgrade the plugin: {}",
                super::location::upgrade()
            )),
            [Ok(agent), Ok(oldest), _] if self.writes && agent.minor() < oldest.minor() => {
                let error = Error::refused(format!(
                    "nothing was changed, because the Ichor agent ({agent}) could ignore the request. This plugin needs {oldest} or later."
                ));
                let compare = Command::new("kubectl ichor version");
                return Err(error.hint("Upgrade the agent. To compare the versions:", compare));
            }
            _ => {}
        }
        Ok(())
    }

    /// How many responses have confirmed that an agent received an override.
    pub fn override_receipts(&self) -> usize {
        self.journal().override_receipts
    }

    /// A suggested command about `name`, with the namespace and connection flags of this run.
    pub fn suggest(&self, words: &'static str, name: &str, flags: &'static str) -> String {
        let command = Command::new(words).arg(name).words(flags);
        format!("{command}{}", self.here())
    }

    /// The namespace and connection flags of this run, for a suggested command.
    pub fn here(&self) -> String {
        self.given.at(&self.namespace)
    }

    /// The output format for `io`.
    pub fn format(&self, io: &Io<'_>) -> Format {
        let terminal = (io.size)().filter(|_| io.out_is_terminal);
        Format {
            width: terminal.map(|size| size.width),
            colour: io.colour && io.out_is_terminal && !io.lines_to_stderr,
            // A command that writes prints one record, and follows its work as text.
            document: io.document_format().filter(|_| !self.writes),
            ..Format::plain(self.clock(), self.given.clone())
        }
    }

    /// When the API server stopped responding, or `None` if the last request got a response.
    pub fn silent_since(&self) -> Option<Time> {
        self.journal().silent_since.map(Time)
    }

    /// The current time on the API server's clock, so that ages and staleness checks do not depend
    /// on the local clock being correct.
    pub fn clock(&self) -> Clock {
        let ahead = self.journal().ahead;
        Clock::relative(
            ichor_clock::now()
                .saturating_add(ahead)
                .unwrap_or(Timestamp::MAX),
        )
    }
}

/// Sends `request`, and records its response in `journal`. `show` also logs the request.
async fn observe(
    inner: Client,
    journal: Arc<Mutex<Journal>>,
    show: bool,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, BoxError> {
    let shown = show.then(|| format!("{} {}", request.method(), request.uri()));
    let started = Instant::now();
    let outcome = inner.send(request).await;
    let mut journal = journal.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(shown) = shown {
        let said = match &outcome {
            Ok(answer) => answer.status().to_string(),
            Err(error) => error.to_string(),
        };
        journal.notes.add(format!(
            "{shown} {said} in {} ms",
            started.elapsed().as_millis()
        ));
    }
    if let Ok(answer) = &outcome {
        journal.silent_since = None;
        note_headers(&mut journal, answer.headers());
    } else {
        journal.silent_since.get_or_insert(ichor_clock::now());
    }
    outcome.map_err(Into::into)
}

fn note_headers(journal: &mut Journal, headers: &http::HeaderMap) {
    for warning in headers.get_all(http::header::WARNING) {
        match warning.to_str().ok().and_then(warning_text) {
            Some(text) if text == OVERRIDE_RECEIPT => journal.override_receipts += 1,
            Some(text) => journal.notes.warn(text),
            None => {}
        }
    }
    let date = headers
        .get(http::header::DATE)
        .and_then(|date| date.to_str().ok())
        .and_then(|date| k8s_openapi::jiff::fmt::rfc2822::parse(date).ok());
    if let Some(date) = date {
        let ahead = date.timestamp().duration_since(ichor_clock::now());
        // The header has one-second resolution, so ignore offsets of up to two seconds.
        journal.ahead = if ahead.abs() > SignedDuration::from_secs(2) {
            ahead
        } else {
            SignedDuration::ZERO
        };
    }
}

/// The text of a `Warning` header: `299 - "text"`, with `"` and `\` escaped.
fn warning_text(header: &str) -> Option<String> {
    let quoted = header.strip_prefix("299 ")?.split_once('"')?.1;
    let mut text = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => return Some(text),
            '\\' => text.extend(characters.next()),
            other => text.push(other),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_header_is_parsed() {
        assert_eq!(
            warning_text(r#"299 - "it is \"held\"""#).as_deref(),
            Some("it is \"held\"")
        );
        assert_eq!(warning_text("199 - \"x\""), None);
        assert_eq!(warning_text("299 - \"x"), None);
    }

    #[test]
    fn server_clock_is_used_only_when_it_differs() {
        let mut journal = Journal::default();
        let mut headers = http::HeaderMap::new();
        let at = |t: Timestamp| {
            t.strftime("%a, %d %b %Y %H:%M:%S GMT")
                .to_string()
                .parse()
                .unwrap()
        };
        headers.insert(http::header::DATE, at(ichor_clock::now()));
        note_headers(&mut journal, &headers);
        assert_eq!(journal.ahead, SignedDuration::ZERO);
        headers.insert(
            http::header::DATE,
            at(ichor_clock::now() + SignedDuration::from_hours(1)),
        );
        note_headers(&mut journal, &headers);
        let ahead = journal.ahead.as_secs();
        assert!((3590..=3600).contains(&ahead), "{ahead}");
    }
}
