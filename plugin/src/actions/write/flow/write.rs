//! Sends the patch or delete request, with preconditions on the object that was read.

use ichor_api::names;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use serde_json::Value;

use super::{Call, Finished, Run, Written};
use crate::actions::write::{Write, failure, merge_patch};
use crate::ui::error::Error;

impl Run<'_> {
    /// Writes once. An update is conditional on the version that was read, a deletion on the UID.
    pub(super) async fn write(&self) -> Result<(), Error> {
        let call = self.call;
        let answer = match &self.wanted.write {
            Write::Fields(changes) => {
                self.patch(&merge_patch(changes, &self.gathered.object))
                    .await
            }
            Write::Deletion => self.delete().await,
        };
        match answer {
            Ok(()) => {
                self.start(1).await;
                Ok(())
            }
            Err(error) => Err(failure::told(call.session, error, call.action, call.name).await),
        }
    }

    /// The result if the object already has the change, which `--start` can still hasten.
    pub(super) async fn already(&self) -> Finished {
        let mut finished = self.written(Written::Already);
        if self.call.start.is_some() && self.wanted.write != Write::Deletion {
            self.start(0).await;
            self.add_timing(&mut finished).await;
        }
        finished
    }

    /// With `--start`, starts the generation that is `ahead` of the one that was read.
    async fn start(&self, ahead: i64) {
        if let Some(start) = self.call.start {
            let generation = self.version()[1]
                .as_i64()
                .filter(|_| self.wanted.write != Write::Deletion);
            Box::pin(start.store(self.call.session, generation.map(|read| read + ahead))).await;
        }
    }

    async fn patch(&self, patch: &Value) -> Result<(), Error> {
        let call = self.call;
        call.session.patch(&call.api(), call.name, patch).await?;
        Ok(())
    }

    async fn delete(&self) -> Result<(), Error> {
        let (call, uid) = (self.call, self.version()[0].as_str().map(str::to_owned));
        call.session.delete(&call.api(), call.name, uid, None).await
    }
}

impl Call<'_> {
    pub(crate) fn api(&self) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk(names::GROUP, names::VERSION, self.action.kind());
        let resource = ApiResource::from_gvk_with_plural(&kind, self.action.resource());
        Api::namespaced_with(self.session.client(), &self.session.namespace, &resource)
    }
}
