//! Sends the patch or delete request, with preconditions on the object that was read.

use super::{Finished, Run, Written};
use crate::actions::write::{Write, api, failure, merge_patch};
use crate::ui::error::Error;

impl Run<'_> {
    /// Writes once. An update is conditional on the version that was read, a deletion on the UID.
    pub(super) async fn write(&self) -> Result<(), Error> {
        let (session, name, action) = (self.gated.session, self.gated.name, self.gated.action());
        let api = api(session, action);
        let answer = match &self.wanted.write {
            Write::Fields(changes) => {
                let patch = merge_patch(changes, &self.gathered.object);
                session.patch(&api, name, &patch).await.map(drop)
            }
            Write::Deletion => {
                let uid = self.version()[0].as_str().map(str::to_owned);
                session.delete(&api, name, uid, None).await
            }
        };
        if let Err(error) = answer {
            return Err(failure::told(session, error, action, name).await);
        }
        self.start(1).await;
        Ok(())
    }

    /// The result if the object already has the change, which `--start` can still hasten.
    pub(super) async fn already(&self) -> Finished {
        let mut finished = self.written(Written::Already);
        if self.gated.start.is_some() && self.wanted.write != Write::Deletion {
            self.start(0).await;
            self.add_timing(&mut finished).await;
        }
        finished
    }

    /// With `--start`, starts the generation that is `ahead` of the one that was read.
    async fn start(&self, ahead: i64) {
        if let Some(start) = self.gated.start {
            let generation = self.version()[1]
                .as_i64()
                .filter(|_| self.wanted.write != Write::Deletion);
            Box::pin(start.store(self.gated.session, generation.map(|read| read + ahead))).await;
        }
    }
}
