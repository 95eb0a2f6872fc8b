//! Creates the Kubernetes Events (events.k8s.io/v1) of the agent and the webhook.
//!
//! kube's recorder would repeat an Event after a restart. Here the caller derives the Event's name
//! from the occurrence, so the API server rejects a duplicate.

use ichor_api::common::{NOTE, one_line};
use ichor_api::names::GROUP;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Client;
use kube::api::{Api, ObjectMeta, PostParams};

/// The API server's limit for `reportingInstance`. Pod names are ASCII.
const INSTANCE: usize = 128;

/// The content of an Event.
pub struct NewEvent<'a> {
    /// Events are deduplicated by name.
    pub name: String,
    /// `Normal` or `Warning`.
    pub type_: &'a str,
    /// What was done or attempted.
    pub action: &'a str,
    /// The machine-readable cause.
    pub reason: &'a str,
    /// The message. It is stored as one line, truncated to the API server's limit.
    pub note: &'a str,
}

/// Creates Events on behalf of one component.
pub struct Writer<'a> {
    /// The API server's client.
    pub client: &'a Client,
    /// The last part of `reportingController`: `agent` or `webhook`.
    pub component: &'static str,
    /// The name of the component's pod.
    pub instance: &'a str,
    /// Defaults to the client's user agent.
    pub field_manager: Option<&'static str>,
}

impl Writer<'_> {
    /// Creates the Event in the namespace of `regarding`, or in `default` if that object is
    /// cluster-scoped. Returns false if the Event already exists.
    pub async fn create(
        &self,
        event: &NewEvent<'_>,
        regarding: &ObjectReference,
        related: Option<&ObjectReference>,
        time: Timestamp,
    ) -> Result<bool, kube::Error> {
        let namespace = regarding.namespace.as_deref().unwrap_or("default");
        let event = Event {
            metadata: ObjectMeta {
                name: Some(event.name.clone()),
                namespace: Some(namespace.to_owned()),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(time)),
            reporting_controller: Some(format!("{GROUP}/{}", self.component)),
            reporting_instance: Some(self.instance.chars().take(INSTANCE).collect()),
            type_: Some(event.type_.to_owned()),
            action: Some(event.action.to_owned()),
            reason: Some(event.reason.to_owned()),
            note: Some(one_line(event.note, NOTE)),
            regarding: Some(regarding.clone()),
            related: related.cloned(),
            ..Event::default()
        };
        let params = PostParams {
            field_manager: self.field_manager.map(str::to_owned),
            ..PostParams::default()
        };
        let api: Api<Event> = Api::namespaced(self.client.clone(), namespace);
        match api.create(&params, &event).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
            Err(error) => Err(error),
        }
    }
}
