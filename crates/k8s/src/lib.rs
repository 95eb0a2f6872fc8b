//! Access to the Kubernetes API that the agent, the webhook and the plugin share.

pub mod conditions;
pub mod connect;
pub mod decode;
pub mod errors;
pub mod event;
pub mod json;
pub mod kubevirt;
pub mod page;
pub mod reader;

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::Resource;
pub use reader::DirectReader;
use serde::de::DeserializeOwned;

/// A Kubernetes object with a Rust type.
pub trait Object:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

impl<K> Object for K where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

/// Such an object in a namespace.
pub trait Namespaced: Object<Scope = NamespaceResourceScope> {}

impl<K: Object<Scope = NamespaceResourceScope>> Namespaced for K {}
