//! Tests changes to GitOps-managed objects, against a mock API server and a Git host on loopback.

mod adding;
mod asking;
mod breaking;
mod deleting;
mod editing;
mod extensions;
mod knowing;
mod publishing;
mod removing;
mod setup;
mod sources;
mod updating;
mod upgrading;
mod ways;
mod wording;
