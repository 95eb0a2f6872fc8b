//! Connects to the API server and the Image Factory, and reads and writes objects.

pub mod access;
pub mod consent;
pub mod factory;
pub mod flags;
pub mod kinds;
pub mod kubeconfig;
pub mod location;
pub mod objects;
pub mod percent;
pub mod proxy;
pub mod removed;
pub mod resources;
pub mod session;
pub mod target;
pub mod tracking;
