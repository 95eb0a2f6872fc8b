//! Sends the patch or delete request, with preconditions on the object that was read.

use ichor_api::names;
use ichor_api::overrides::Urgent;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};

use super::{Call, Finished, Run, Written};
use crate::actions::write::{Write, failure, merge_patch};
use crate::ui::error::Error;

impl Run<'_> {
    /// Writes once. An update is conditional on the version that was read, a deletion on the UID.
    pub(super) async fn write(&self) -> Result<(), Error> {
        let call = self.call;
        let answer = match &self.wanted.write {
            Write::Fields(changes) => {
                let mut patch = merge_patch(changes, &self.gathered.object);
                if call.now {
                    patch["metadata"]["annotations"][names::APPLY_NOW] =
                        self.marker(Urgent::Update, 1);
                }
                self.patch(&patch).await
            }
            Write::Deletion if call.now => self.delete_now().await,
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

    /// The result if the object already has the change, which `--now` can still hasten.
    pub(super) async fn already(&self) -> Result<Finished, Error> {
        let mut finished = self.written(Written::Already);
        if self.call.now && self.wanted.write != Write::Deletion {
            let (receipts, marker) = (
                self.call.session.override_receipts(),
                self.marker(Urgent::Update, 0),
            );
            let is_new =
                self.gathered.object["metadata"]["annotations"][names::APPLY_NOW] != marker;
            self.mark(marker).await?;
            if is_new {
                self.check_receipt(&mut finished, receipts);
            }
        }
        if (self.call.now || self.call.start.is_some()) && self.wanted.write != Write::Deletion {
            self.start(0).await;
            self.add_timing(&mut finished).await;
        }
        Ok(finished)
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

    /// The marker for the generation that is `ahead` of the one that was read.
    fn marker(&self, change: Urgent, ahead: i64) -> Value {
        let [uid, generation] = self.version();
        change
            .marker(
                uid.as_str().unwrap_or_default(),
                generation.as_i64().unwrap_or_default() + ahead,
            )
            .into()
    }

    async fn mark(&self, marker: Value) -> Result<(), Error> {
        self.patch(&json!({"metadata": {"uid": self.version()[0], "annotations": {names::APPLY_NOW: marker}}})).await
    }

    async fn delete_now(&self) -> Result<(), Error> {
        let marker = self.marker(Urgent::Deletion, 0);
        // The agent honors only a marker that has just been set.
        if self.gathered.object["metadata"]["annotations"][names::APPLY_NOW] == marker {
            self.mark(Value::Null).await?;
        }
        self.mark(marker).await?;
        self.delete().await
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
