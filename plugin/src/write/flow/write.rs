//! Sends the patch or delete request, with preconditions on the object that was read.

use ichor_api::names;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams,
    Preconditions,
};

use super::super::{Write, failure, merge_patch};
use super::Run;
use crate::error::{Error, Request};
use crate::resources;

impl Run<'_> {
    /// Writes once. An update is conditional on the version that was read, a deletion on the UID.
    pub(super) async fn write(&self) -> Result<(), Error> {
        let (call, action) = (self.call, self.call.action);
        let (namespace, name) = (&self.gathered.namespace, &self.gathered.name);
        let kind = GroupVersionKind::gvk(names::GROUP, names::VERSION, action.kind());
        let resource = ApiResource::from_gvk_with_plural(&kind, action.resource());
        let api: Api<DynamicObject> =
            Api::namespaced_with(call.session.client(), namespace, &resource);
        let request = |verb| {
            Request::one(
                verb,
                resources::rbac_name(action.resource()),
                namespace,
                name,
            )
        };
        let answer = match &self.wanted.write {
            Write::Fields(changes) => {
                let params = PatchParams {
                    dry_run: call.dry_run,
                    field_manager: Some(names::FIELD_MANAGER.to_owned()),
                    ..PatchParams::default()
                };
                let patch = merge_patch(changes, &self.gathered.object);
                let patch = Patch::Merge(&patch);
                let writing = api.patch(name, &params, &patch);
                call.session
                    .bounded(request("patch"), writing)
                    .await
                    .map(|_| ())
            }
            Write::Deletion => {
                let uid = self.gathered.object["metadata"]["uid"].as_str();
                let params = DeleteParams {
                    dry_run: call.dry_run,
                    preconditions: Some(Preconditions {
                        uid: uid.map(str::to_owned),
                        resource_version: None,
                    }),
                    ..DeleteParams::default()
                };
                let deleting = api.delete(name, &params);
                call.session
                    .bounded(request("delete"), deleting)
                    .await
                    .map(|_| ())
            }
        };
        match answer {
            Ok(()) => Ok(()),
            Err(error) => Err(failure::told(call.session, error, action, name).await),
        }
    }
}
