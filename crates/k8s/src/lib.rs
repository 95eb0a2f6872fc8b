//! Access to the Kubernetes API that the agent, the webhook and the plugin share.

pub mod conditions;
pub mod connect;
pub mod decode;
pub mod event;
pub mod json;
pub mod reader;

pub use reader::DirectReader;
