//! Compiles the decoders of large objects once for the whole workspace.
//!
//! Serde generates a decoder for each pair of a type and a deserializer, in every crate that uses
//! the pair. Below optimization level 2, a crate reuses the copy of a dependency instead. This module
//! holds the copies for `serde_json::from_str` and `serde_json::from_value`. Use no other deserializer
//! for these types. A watch has its own, so watch [`Buffered`] or [`Checked`] objects.

use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Resource;
use kube::core::ObjectMeta;
use kube::core::error_boundary::InvalidObject;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

type Decoders = (fn(&str) -> bool, fn(Value) -> bool);

const fn decoders<K: DeserializeOwned>() -> Decoders {
    (
        |text| serde_json::from_str::<K>(text).is_ok(),
        |value| serde_json::from_value::<K>(value).is_ok(),
    )
}

/// Makes the compiler generate the decoders here. The linker drops those that a program never calls.
#[doc(hidden)]
pub static COMPILED: [Decoders; 6] = [
    decoders::<TalosCluster>(),
    decoders::<TalosMachine>(),
    decoders::<TalosConfigPatch>(),
    decoders::<TalosOperation>(),
    decoders::<Node>(),
    decoders::<Pod>(),
];

/// The items of a `Resource` implementation that name the same kind as `$inner`.
macro_rules! same_kind_as {
    ($inner:ty) => {
        type DynamicType = <$inner as kube::Resource>::DynamicType;
        type Scope = <$inner as kube::Resource>::Scope;
        same_kind_as!($inner: kind group version plural);
    };
    ($inner:ty: $($name:ident)+) => {$(
        fn $name(dynamic: &Self::DynamicType) -> std::borrow::Cow<'_, str> {
            <$inner>::$name(dynamic)
        }
    )+};
}
pub(crate) use same_kind_as;

/// An object that is decoded from a JSON value, whichever deserializer reads it.
#[derive(Clone, Debug)]
pub struct Buffered<K>(pub K);

impl<'de, K: DeserializeOwned> Deserialize<'de> for Buffered<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = serde_json::from_value(Value::deserialize(deserializer)?);
        object.map(Self).map_err(D::Error::custom)
    }
}

impl<K: Resource> Resource for Buffered<K> {
    same_kind_as!(K);

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

/// Like [`Buffered`], but an object that does not match its type does not fail the list or watch.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Value", bound = "K: DeserializeOwned")]
pub struct Checked<K>(pub Result<K, InvalidObject>);

impl<K: DeserializeOwned> From<Value> for Checked<K> {
    fn from(object: Value) -> Self {
        let field = |name: &str| object["metadata"][name].as_str().map(str::to_owned);
        let metadata = ObjectMeta {
            namespace: field("namespace"),
            name: field("name"),
            uid: field("uid"),
            resource_version: field("resourceVersion"),
            ..ObjectMeta::default()
        };
        Self(
            serde_json::from_value(object).map_err(|error| InvalidObject {
                error: error.to_string(),
                metadata,
            }),
        )
    }
}

impl<K: Resource> Resource for Checked<K> {
    same_kind_as!(K);

    fn meta(&self) -> &ObjectMeta {
        self.0
            .as_ref()
            .map_or_else(|invalid| &invalid.metadata, K::meta)
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0
            .as_mut()
            .map_or_else(|invalid| &mut invalid.metadata, K::meta_mut)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_object_keeps_its_identity_and_fails_only_a_strict_list() {
        let metadata = json!({"namespace": "a", "name": "b", "uid": "c", "resourceVersion": "7"});
        let node = |spec| json!({"metadata": metadata, "spec": {"unschedulable": spec}});
        let list = json!([node(json!("yes")), node(json!(true))]).to_string();
        let checked: Vec<Checked<Node>> = serde_json::from_str(&list).unwrap();
        assert!(checked[0].0.is_err() && checked[1].0.is_ok());
        assert_eq!(json!(checked[0].meta()), metadata);
        assert!(serde_json::from_str::<Vec<Buffered<Node>>>(&list).is_err());
    }
}
