//! Deletes an object only if it is still the one that was read.

use kube::api::{DeleteParams, Preconditions};

/// Parameters that delete only the object with `uid`, and never a new one with the same name.
pub fn delete_by_uid(uid: Option<String>) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions {
        uid,
        resource_version: None,
    })
}
