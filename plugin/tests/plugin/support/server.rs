//! Gives a test access to the objects, the requests and the faults of its API server.
//!
//! A key names an object as `TYPE/NAME` in the namespace `default`, or as `NAMESPACE/TYPE/NAME`.
//! A pattern is a regular expression for `METHOD URL`.

use std::sync::{Arc, Mutex};

use http::Request;
use ichor_fake_kubernetes::resources::{OPERATION, OPTIONAL, ROLE, ROLE_BINDING, Resource};
use ichor_fake_kubernetes::{Api, Failure, Listener, RequestFault, merge};
use regex::Regex;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{Ran, ichor, kubeconfig};

/// The path of Ichor's objects.
pub const PREFIX: &str = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/";

type Hook = Box<dyn FnMut(&Request<Value>) -> Option<RequestFault> + Send>;

/// An API server, whose client is the administrator `alice`.
pub struct Cluster {
    pub api: Api,
    pub listener: Listener,
    kubeconfig: NamedTempFile,
    hooks: Arc<Mutex<Vec<(Regex, Hook)>>>,
}

pub fn status(code: u16, reason: &str, message: &str) -> RequestFault {
    RequestFault::Fail(Failure::new(code, reason, message))
}

/// A denial from Ichor's webhook.
pub fn refusal(code: u16, rule: &str, message: &str) -> RequestFault {
    let said = format!("admission webhook \"gate.ichor.maesh.dev\" denied the request: {message}");
    RequestFault::Fail(Failure::new(code, "Forbidden", said).caused_by(rule, ""))
}

pub fn response(body: Value) -> RequestFault {
    RequestFault::Respond(200, body.to_string())
}

/// The response to a SelfSubjectReview.
pub fn identity(user: &str) -> RequestFault {
    response(json!({"status": {"userInfo": {"username": user}}}))
}

fn line(request: &Request<Value>) -> String {
    format!("{} {}", request.method(), request.uri())
}

fn locate(key: &str) -> (Resource, &str, &str) {
    let (rest, name) = key.rsplit_once('/').unwrap();
    let (namespace, kind) = rest.split_once('/').unwrap_or(("default", rest));
    let optional = OPTIONAL.iter().copied().find(|r| r.plural == kind);
    let resource = Resource::named(kind).or(optional).unwrap();
    let namespace = if resource.is_namespaced {
        namespace
    } else {
        ""
    };
    (resource, namespace, name)
}

/// A command waits 15 seconds for the first status of its operation, so such a read gets one.
fn first_report(api: &Api, request: &Request<Value>) -> Option<RequestFault> {
    let line = line(request);
    let name = line.strip_prefix(&format!("GET {PREFIX}talosoperations/"))?;
    let mut operation = Value::clone(&*api.get(OPERATION, "default", name)?);
    operation["status"].is_null().then(|| {
        operation["status"] = json!({"phase": "Running", "message": "draining"});
        response(operation)
    })
}

impl Cluster {
    pub fn empty() -> Self {
        let api = Api::default();
        api.serve(ROLE);
        api.serve(ROLE_BINDING);
        let cluster = Self {
            listener: api.listen(),
            api: api.clone(),
            kubeconfig: NamedTempFile::new().unwrap(),
            hooks: Arc::default(),
        };
        std::fs::write(&cluster.kubeconfig, kubeconfig(&cluster.listener.url, "")).unwrap();
        let hooks = Arc::clone(&cluster.hooks);
        cluster.api.intercept(move |request| {
            let (line, mut hooks) = (line(request), hooks.lock().unwrap());
            let matching = hooks.iter_mut().filter(|hook| hook.0.is_match(&line));
            let mut faults = matching.filter_map(|(_, hook)| hook(request));
            faults
                .next()
                .or_else(|| {
                    line.contains("/selfsubjectreviews")
                        .then(|| identity("alice"))
                })
                .or_else(|| first_report(&api, request))
        });
        cluster
    }

    pub fn kubeconfig(&self) -> &str {
        self.kubeconfig.path().to_str().unwrap()
    }

    /// The object, or null.
    pub fn get(&self, key: &str) -> Value {
        let (resource, namespace, name) = locate(key);
        let found = self.api.get(resource, namespace, name);
        found.map_or(Value::Null, |object| Value::clone(&object))
    }

    /// The last operation that the plugin has created, or null.
    pub fn created(&self) -> Value {
        let all = self.api.list(OPERATION).into_iter();
        let generated = all.filter(|o| o["metadata"]["generateName"].is_string());
        let last = generated.max_by(|a, b| a.uid().cmp(b.uid()));
        last.map_or(Value::Null, |operation| Value::clone(&operation))
    }

    pub fn edit(&self, key: &str, change: impl FnOnce(&mut Value)) {
        let (resource, namespace, name) = locate(key);
        self.api.edit(resource, namespace, name, change);
    }

    pub fn patch(&self, key: &str, patch: Value) {
        self.edit(key, |object| merge(object, &patch));
    }

    pub fn patch_spec(&self, key: &str, spec: Value) {
        self.patch(key, json!({"spec": spec}));
    }

    pub fn patch_status(&self, key: &str, status: Value) {
        self.patch(key, json!({"status": status}));
    }

    pub fn remove(&self, key: &str) {
        let (resource, namespace, name) = locate(key);
        self.api.remove(resource, namespace, name);
    }

    /// Shows the matching requests to `hook`, unless an earlier hook has a fault for them.
    pub fn on(
        &self,
        pattern: &str,
        hook: impl FnMut(&Request<Value>) -> Option<RequestFault> + Send + 'static,
    ) {
        let pattern = Regex::new(pattern).unwrap();
        self.hooks.lock().unwrap().push((pattern, Box::new(hook)));
    }

    pub fn always(&self, pattern: &str, fault: RequestFault) {
        self.on(pattern, move |_| Some(fault.clone()));
    }

    pub fn once(&self, pattern: &str, fault: RequestFault) {
        let mut fault = Some(fault);
        self.on(pattern, move |_| fault.take());
    }

    pub fn forbid(&self, pattern: &str) {
        self.always(pattern, status(403, "Forbidden", "forbidden"));
    }

    /// Makes the access reviews for `verb` fail.
    pub fn deny(&self, verb: &'static str) {
        self.on("/selfsubjectaccessreviews", move |request| {
            let is_denied = request.body()["spec"]["resourceAttributes"]["verb"] == verb;
            is_denied.then(|| response(json!({"spec": {}, "status": {"allowed": false}})))
        });
    }

    /// Merges `patch` into an object just before each of the next matching requests.
    pub fn race(&self, pattern: &str, times: usize, key: &'static str, patch: Value) {
        let (api, mut remaining) = (self.api.clone(), 0..times);
        self.on(pattern, move |_| {
            remaining.next()?;
            let (resource, namespace, name) = locate(key);
            api.edit(resource, namespace, name, |object| merge(object, &patch));
            None
        });
    }

    pub fn end_faults(&self) {
        self.hooks.lock().unwrap().clear();
    }

    /// The matching requests, in order of arrival.
    pub fn sent(&self, pattern: &str) -> Vec<Request<Value>> {
        let pattern = Regex::new(pattern).unwrap();
        let mut requests = self.api.requests().clone();
        requests.retain(|request| pattern.is_match(&line(request)));
        requests
    }

    /// The writes as `METHOD PATH`, without evictions and reviews. Paths omit [`PREFIX`].
    pub fn writes(&self) -> Vec<String> {
        let writes = self.sent("^(POST|PUT|PATCH|DELETE) ").into_iter();
        writes
            .map(|write| format!("{} {}", write.method(), write.uri().path()).replace(PREFIX, ""))
            .filter(|write| !write.ends_with("/eviction") && !write.ends_with("reviews"))
            .collect()
    }

    /// Runs the plugin and checks its exit code.
    #[track_caller]
    pub fn exits(&self, code: u8, words: &str) -> Ran {
        let ran = ichor(self, words);
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran
    }

    /// Runs the plugin with `-o json` and checks its exit code.
    #[track_caller]
    pub fn json(&self, code: u8, words: &str) -> Value {
        serde_json::from_str(&self.exits(code, &format!("{words} -o json")).out).unwrap()
    }
}

/// The interceptor refers to its server, which would otherwise never be freed.
impl Drop for Cluster {
    fn drop(&mut self) {
        self.api.intercept(|_| None);
    }
}
