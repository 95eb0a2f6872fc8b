//! Routes each request to the store.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http::{Method, Request, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use ichor_api::names;
use json_patch::merge;
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::Api;
use super::access::{Access, Rule, User};
use super::admission::admit;
use super::resources::{Resource, discovery};
use super::select::{Selector, merge_strategically, text};
use super::store::{Failure, Store};

pub type Body = UnsyncBoxBody<Bytes, Infallible>;

impl Api {
    pub(crate) async fn respond(
        &self,
        user: User,
        request: &Request<Value>,
    ) -> Result<(u16, Body), Failure> {
        let (path, body) = (request.uri().path(), request.body());
        let path = &*percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        let segments: Vec<&str> = path.split('/').filter(|s| !s.is_empty()).collect();
        let (group, api_version, rest) = match segments.as_slice() {
            ["api", version, rest @ ..] => ("", (*version).to_owned(), rest),
            ["apis", group] => return self.group(group).ok_or_else(|| Failure::not_found(path)),
            ["version"] => return Ok((200, whole(version().to_string()))),
            ["apis", group, version, rest @ ..] => (*group, format!("{group}/{version}"), rest),
            _ => return Err(Failure::not_found(path)),
        };
        let (namespace, plural, rest) = match rest {
            [] => {
                let list = discovery(&self.settings().served, &api_version);
                let list = list.ok_or_else(|| Failure::not_found(path))?;
                return Ok((200, whole(list.to_string())));
            }
            [review] if review.ends_with("reviews") => {
                return Ok((201, whole(self.review(user, body).to_string())));
            }
            ["namespaces", namespace, plural, rest @ ..] => (*namespace, *plural, rest),
            [plural, rest @ ..] => ("", *plural, rest),
        };
        let query = request.uri().query().unwrap_or_default().as_bytes();
        let query: HashMap<String, String> =
            url::form_urlencoded::parse(query).into_owned().collect();
        let verb = match *request.method() {
            Method::GET if query.contains_key("watch") => "watch",
            Method::GET if rest.is_empty() => "list",
            Method::GET => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            _ => "delete",
        };
        let name = rest.first().copied().unwrap_or_default();
        let subject = rest
            .get(1)
            .map_or(plural.to_owned(), |part| format!("{plural}/{part}"));
        if !self.allows(
            user,
            Access {
                verb,
                group,
                resource: &subject,
                namespace,
                name,
            },
        ) {
            let message = format!(
                "{plural} is forbidden: User {:?} cannot {verb} resource {subject:?} in API group {group:?}",
                user.name()
            );
            return Err(Failure::new(403, "Forbidden", message));
        }
        let is_named = |r: &Resource| r.api_version == api_version && r.plural == plural;
        let Some(resource) = self.settings().served.iter().copied().find(is_named) else {
            return Ok((404, whole("404 page not found\n")));
        };
        if matches!(verb, "list" | "watch") {
            let page_size = self.settings().page_size;
            let body = self.with(|store| list(store, resource, namespace, &query, page_size))?;
            return Ok((200, body));
        }
        let options = body.get("deleteOptions").unwrap_or(body);
        let is_dry_run = query.contains_key("dryRun") || options.get("dryRun").is_some();
        let execute = |is_dry_run| {
            self.with(|store| {
                store.is_dry_run = is_dry_run;
                let response = on_object(store, resource, namespace, rest, request);
                store.is_dry_run = false;
                response
            })
        };
        if let Some(find_webhook) = self.0.webhook.get()
            && group == names::GROUP
            && verb != "get"
            && rest.len() < 2
        {
            let old = self.get(resource, namespace, name);
            let new: Value = serde_json::from_str(&execute(true)?.1).unwrap();
            let operation = match (&old, verb) {
                (None, _) => "CREATE",
                (_, "delete") => "DELETE",
                _ => "UPDATE",
            };
            let review = json!({
                "uid": format!("review-{}", self.with(Store::next_serial)), "operation": operation,
                "kind": {"group": group, "version": names::VERSION, "kind": resource.kind},
                "resource": {"group": group, "version": names::VERSION, "resource": plural},
                "namespace": namespace, "name": new["metadata"]["name"], "userInfo": {"username": user.name()},
                "object": (verb != "delete").then_some(&new), "oldObject": old.as_ref().map(|old| Value::clone(old)),
                "dryRun": is_dry_run, "options": {"fieldManager": query.get("fieldManager"), "preconditions": options["preconditions"]},
            });
            admit(user, &review, find_webhook()).await?;
            if old.is_none() && !is_dry_run {
                // The object keeps the name and the UID that the webhook has seen.
                return Ok((
                    201,
                    whole(self.with(|store| store.insert(resource, new))?.json()),
                ));
            }
        }
        execute(is_dry_run).map(|(code, json)| (code, whole(json)))
    }

    /// The discovery document of an API group. A storage system or a GitOps controller counts as
    /// installed once it has an object, or after [`Self::serve`].
    fn group(&self, name: &str) -> Option<(u16, Body)> {
        let mut served = self.settings().served.clone().into_iter();
        let resource = served.find(|r| r.group() == name && self.is_installed(*r))?;
        let version = json!({"groupVersion": resource.api_version, "version": resource.api_version[name.len() + 1..]});
        let group = json!({"kind": "APIGroup", "name": name, "versions": [version], "preferredVersion": version});
        Some((200, whole(group.to_string())))
    }

    /// Completes a SelfSubjectReview or an access review.
    fn review(&self, caller: User, review: &Value) -> Value {
        let (spec, mut response) = (&review["spec"], review.clone());
        let field = |name: &str| text(&spec["resourceAttributes"][name]);
        let resource = format!("{}/{}", field("resource"), field("subresource"));
        let access = Access {
            verb: field("verb"),
            group: field("group"),
            resource: resource.trim_end_matches('/'),
            namespace: field("namespace"),
            name: field("name"),
        };
        let user = spec["user"].as_str().map_or(Some(caller), User::named);
        let is_granted =
            |(name, rule): &(String, Rule)| spec["user"] == *name && rule.allows(access);
        let allowed = user.is_some_and(|user| self.allows(user, access))
            || self.settings().grants.iter().any(is_granted);
        response["status"] = json!({"userInfo": {"username": caller.name()}, "allowed": allowed});
        response
    }
}

fn version() -> Value {
    json!({
        "major": "1", "minor": "36", "gitVersion": "v1.36.3", "gitCommit": "", "gitTreeState": "",
        "buildDate": "", "goVersion": "", "compiler": "", "platform": "",
    })
}

pub fn whole(text: impl Into<String>) -> Body {
    Full::new(text.into().into()).boxed_unsync()
}

fn on_object(
    store: &mut Store,
    resource: Resource,
    namespace: &str,
    path: &[&str],
    request: &Request<Value>,
) -> Result<(u16, String), Failure> {
    let body = request.body();
    let media = request.headers().get(header::CONTENT_TYPE);
    let media = media.map_or("", |media| media.to_str().unwrap());
    let found = path
        .first()
        .map(|name| store.get(resource, namespace, name));
    let old = match found {
        Some(Ok(old)) => old,
        Some(Err(missing)) if !media.contains("apply-patch") => return Err(missing),
        _ => {
            return Ok((
                201,
                store
                    .create(resource, namespace, body.clone())?
                    .json()
                    .to_owned(),
            ));
        }
    };
    let is_status = path.get(1) == Some(&"status");
    let stored = match *request.method() {
        Method::GET => old,
        Method::PUT => store.update(resource, old, body.clone(), is_status)?,
        Method::PATCH => {
            let mut new = Value::clone(&old);
            if media.contains("strategic") {
                merge_strategically(&mut new, body);
            } else if media.contains("json-patch") {
                let patch: json_patch::Patch = serde_json::from_value(body.clone()).unwrap();
                json_patch::patch(&mut new, &patch)
                    .map_err(|error| Failure::new(422, "Invalid", error.to_string()))?;
            } else {
                merge(&mut new, body);
            }
            store.update(resource, old, new, is_status)?
        }
        Method::DELETE => store.delete(resource, old, body)?,
        _ => {
            assert_eq!(path.get(1), Some(&"eviction"), "{request:?}");
            store.evict(old, &body["deleteOptions"])?;
            return Ok((
                201,
                json!({"kind": "Status", "status": "Success", "code": 201}).to_string(),
            ));
        }
    };
    Ok((200, stored.json().to_owned()))
}

/// A list or a watch. The token for the next page is `VERSION-OFFSET`.
fn list(
    store: &mut Store,
    resource: Resource,
    namespace: &str,
    query: &HashMap<String, String>,
    page_size: Option<usize>,
) -> Result<Body, Failure> {
    let parameter = |name: &str| query.get(name).cloned().unwrap_or_default();
    let selector = Selector {
        namespace: namespace.to_owned(),
        labels: parameter("labelSelector"),
        fields: parameter("fieldSelector"),
    };
    if parameter("watch") == "true" {
        let since = parameter("resourceVersion")
            .parse()
            .ok()
            .filter(|since| *since > 0);
        let timeout = Duration::from_secs(parameter("timeoutSeconds").parse().unwrap_or(1800));
        let events = UnboundedReceiverStream::new(store.watch(resource, selector, since));
        let events = events
            .take_until(sleep(timeout))
            .map(|event| Ok(Frame::data(event)));
        return Ok(StreamBody::new(events).boxed_unsync());
    }
    let token = parameter("continue");
    let (version, first, objects) = if let Some((version, first)) = token.split_once('-') {
        let version = version.parse().unwrap();
        (
            version,
            first.parse().unwrap(),
            store.list_at(resource, version)?,
        )
    } else {
        *store.lists.entry(resource).or_default() += 1;
        (store.version, 0, store.list(resource))
    };
    let selected = objects.iter().filter(|object| selector.matches(object));
    let mut rest = selected.skip(first);
    let limit = parameter("limit").parse().ok().filter(|limit| *limit > 0);
    let size = limit.map_or(usize::MAX, |limit| page_size.unwrap_or(limit).min(limit));
    let page: Vec<_> = rest
        .by_ref()
        .take(size)
        .map(|object| object.json())
        .collect();
    let next = rest.next().map(|_| format!("{version}-{}", first + size));
    Ok(whole(format!(
        r#"{{"apiVersion":"{}","kind":"{}List","metadata":{{"resourceVersion":"{version}","continue":"{}"}},"items":[{}]}}"#,
        resource.api_version,
        resource.kind,
        next.unwrap_or_default(),
        page.join(",")
    )))
}
