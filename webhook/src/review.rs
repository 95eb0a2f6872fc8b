//! Parses and answers `admission.k8s.io/v1` AdmissionReviews. Parsing tolerates unknown and
//! missing fields, which differ between Kubernetes versions.

use std::collections::BTreeMap;

use ichor_text::printable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::answer::{Admitted, Refusal};
use crate::objects::{self, Kind};

fn null_is_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// The operation of an admission request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Operation {
    /// The object is created.
    Create,
    /// The object is updated.
    Update,
    /// The object is deleted.
    Delete,
    /// An operation to which no rule applies.
    #[default]
    #[serde(other)]
    Other,
}

/// The caller, as authenticated by the API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct User {
    /// User name.
    #[serde(deserialize_with = "null_is_default")]
    pub username: String,
    /// UID.
    #[serde(deserialize_with = "null_is_default")]
    pub uid: String,
    /// Groups.
    #[serde(deserialize_with = "null_is_default")]
    pub groups: Vec<String>,
    /// Additional information from the authenticator.
    #[serde(deserialize_with = "null_is_default")]
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The resource of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ResourceName {
    /// API group.
    #[serde(deserialize_with = "null_is_default")]
    pub group: String,
    /// Plural name.
    #[serde(deserialize_with = "null_is_default")]
    pub resource: String,
}

/// An admission request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    /// Identifies the request. The response must repeat it.
    #[serde(deserialize_with = "null_is_default")]
    pub uid: String,
    /// The requested operation.
    #[serde(deserialize_with = "null_is_default")]
    pub operation: Operation,
    /// The requested resource.
    #[serde(deserialize_with = "null_is_default")]
    pub resource: ResourceName,
    /// `status`, `scale`; empty for the object itself.
    #[serde(deserialize_with = "null_is_default")]
    pub sub_resource: String,
    /// The name in the request; empty for a collection or a generated name.
    #[serde(deserialize_with = "null_is_default")]
    name: String,
    /// Namespace, empty for cluster-scoped objects.
    #[serde(deserialize_with = "null_is_default")]
    pub namespace: String,
    /// The caller.
    #[serde(deserialize_with = "null_is_default")]
    pub user_info: User,
    /// The new object; `None` on DELETE.
    pub object: Option<Value>,
    /// The stored object; `None` on CREATE.
    pub old_object: Option<Value>,
    /// Whether this is a dry run, which stores nothing.
    #[serde(deserialize_with = "null_is_default")]
    pub dry_run: bool,
    /// The options of the write.
    #[serde(deserialize_with = "null_is_default")]
    options: WriteOptions,
    /// Whether the caller has the verb `override` on the object, if that is already known.
    #[serde(skip)]
    pub holds: Option<bool>,
    /// Whether the user may change GitOps-managed objects without the verb `override`.
    #[serde(skip)]
    pub exempt: bool,
}

/// The write options that the webhook uses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WriteOptions {
    #[serde(deserialize_with = "null_is_default")]
    field_manager: String,
    preconditions: Option<Value>,
}

/// A request body that is not a valid AdmissionReview.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// UID of the request, if it could be read.
    pub uid: Option<String>,
    /// What is wrong.
    pub message: String,
}

impl Request {
    /// The value of the annotation `key`, if this request adds or changes it.
    pub(crate) fn newly_set(&self, key: &str) -> Option<&str> {
        let [old, new] = [&self.old_object, &self.object]
            .map(|object| object.as_ref()?["metadata"]["annotations"][key].as_str());
        new.filter(|_| new != old)
    }

    /// Parses the body of an AdmissionReview.
    ///
    /// Errors: the body is not JSON, has no `request`, or has fields of the wrong type.
    pub fn parse(body: &[u8]) -> Result<Self, Malformed> {
        let broken = |uid, cause: &dyn std::fmt::Display| Malformed {
            uid,
            message: format!(
                "the request body is not a valid admission.k8s.io/v1 AdmissionReview: {cause}"
            ),
        };
        let review: Value = serde_json::from_slice(body).map_err(|e| broken(None, &e))?;
        let Some(request) = review.get("request").filter(|r| r.is_object()) else {
            return Err(broken(None, &".request is missing"));
        };
        let uid = objects::text(request, "/uid");
        if uid.is_empty() {
            return Err(broken(None, &".request.uid is missing"));
        }
        Self::deserialize(request).map_err(|e| broken(Some(uid.to_owned()), &e))
    }

    /// The object's name. Prefers the name in the object, because a request that deletes a
    /// collection has no name.
    pub fn name(&self) -> &str {
        [&self.old_object, &self.object]
            .into_iter()
            .filter_map(|o| o.as_ref()?.pointer("/metadata/name")?.as_str())
            .find(|name| !name.is_empty())
            .unwrap_or(&self.name)
    }

    /// JSON pointers to the fields that an update changes. Empty for other operations.
    pub(crate) fn changes(&self) -> Vec<String> {
        match (self.operation, &self.old_object, &self.object) {
            (Operation::Update, Some(old), Some(new)) => objects::changes(old, new),
            _ => Vec::new(),
        }
    }

    /// Whether the object is a TalosOperation.
    pub(crate) fn is_for_operation(&self) -> bool {
        Kind::of_resource(&self.resource.resource) == Some(Kind::Operation)
    }

    /// The field manager of the write.
    pub fn field_manager(&self) -> &str {
        &self.options.field_manager
    }

    /// Whether the plugin appears to be the client. A deletion has no field manager, but unlike
    /// kubectl, the plugin sends preconditions.
    pub(crate) fn is_from_plugin(&self) -> bool {
        self.field_manager() == ichor_api::names::FIELD_MANAGER
            || self.options.preconditions.is_some()
    }

    /// The stored object as `T`.
    ///
    /// Errors: the object is missing or cannot be decoded.
    pub fn stored<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        self.typed(self.old_object.as_ref(), "oldObject")
    }

    /// The new object as `T`.
    ///
    /// Errors: the object is missing or cannot be decoded.
    pub fn wanted<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        self.typed(self.object.as_ref(), "object")
    }

    fn typed<T: DeserializeOwned>(&self, value: Option<&Value>, which: &str) -> Result<T, Refusal> {
        let unreadable = |cause: &dyn std::fmt::Display| {
            Refusal::Unreadable(format!(
                "cannot validate {} {}: request.{which} {cause}",
                self.resource.resource,
                self.name()
            ))
        };
        match value.filter(|v| !v.is_null()) {
            None => Err(unreadable(&"is missing")),
            Some(value) => serde_json::from_value(value.clone()).map_err(|e| {
                unreadable(&format!(
                    "does not match the schema of this Ichor version: {e}"
                ))
            }),
        }
    }
}

/// The response to request `uid`. kubectl prints refusals and warnings unchanged, so this is where
/// control characters from objects are escaped.
pub fn response(uid: &str, user: &str, judged: &Result<Admitted, Refusal>) -> Value {
    let mut audit = json!({ "user": user });
    let mut response = match judged {
        Ok(admitted) => {
            if let Some(rule) = admitted.rule() {
                audit["rule"] = json!(rule);
            }
            if let Some(manager) = &admitted.manager {
                audit["manager"] = json!(manager);
            }
            let mut response = json!({ "uid": uid, "allowed": true });
            let warnings: Vec<_> = admitted.warnings.iter().map(|w| printable(w)).collect();
            if !warnings.is_empty() {
                response["warnings"] = json!(warnings);
            }
            response
        }
        Err(refusal) => {
            audit["rule"] = json!(refusal.rule_name());
            if let Some(manager) = refusal.manager() {
                audit["manager"] = json!(manager);
            }
            json!({
                "uid": uid,
                "allowed": false,
                "status": {
                    "status": "Failure",
                    "code": refusal.code(),
                    "reason": refusal.reason(),
                    "message": printable(&refusal.to_string()),
                    // The rule name in machine-readable form.
                    "details": {"causes": [{"reason": refusal.rule_name()}]},
                },
            })
        }
    };
    response["auditAnnotations"] = audit;
    json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response })
}
