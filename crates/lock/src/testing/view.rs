//! A fake cluster view that returns configured responses and records its calls.

use std::collections::VecDeque;
use std::sync::Mutex;

use async_trait::async_trait;

use super::{MemoryStore, lock};
use crate::{Operation, UnsettledIntent, View, ViewError};

/// A call to the view, and the Lease's holder at that time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// `transitioning`, `unsettled_intents`, `unsettled_intents (settling)` or `intents_of`.
    pub question: &'static str,
    /// The Lease's holder at the time of the call.
    pub holder: Option<String>,
}

/// By default the cluster is stable and nothing is unsettled.
#[derive(Debug, Default)]
pub struct ScriptedView {
    store: Option<MemoryStore>,
    transitioning: Mutex<VecDeque<Result<Option<String>, ViewError>>>,
    unsettled: Mutex<Vec<UnsettledIntent>>,
    settles: bool,
    asked: Mutex<Vec<Asked>>,
}

impl ScriptedView {
    /// A view that records the holder of the Lease in `store` at each call.
    #[must_use]
    pub fn watching(store: &MemoryStore) -> Self {
        Self {
            store: Some(store.clone()),
            ..Self::default()
        }
    }

    /// Queues results for `transitioning`. Once they are used up, the cluster is stable.
    #[must_use]
    pub fn transitioning(
        self,
        answers: impl IntoIterator<Item = Result<Option<String>, ViewError>>,
    ) -> Self {
        lock(&self.transitioning).extend(answers);
        self
    }

    /// Adds unsettled intents. With `settles`, the first request to settle clears them.
    #[must_use]
    pub fn unsettled(
        mut self,
        intents: impl IntoIterator<Item = UnsettledIntent>,
        settles: bool,
    ) -> Self {
        lock(&self.unsettled).extend(intents);
        self.settles = settles;
        self
    }

    /// The calls so far, in order.
    #[must_use]
    pub fn asked(&self) -> Vec<Asked> {
        lock(&self.asked).clone()
    }

    fn ask(&self, question: &'static str) {
        let holder = self.store.as_ref().and_then(MemoryStore::holder);
        lock(&self.asked).push(Asked { question, holder });
    }
}

#[async_trait]
impl View for ScriptedView {
    async fn transitioning(&self) -> Result<Option<String>, ViewError> {
        self.ask("transitioning");
        lock(&self.transitioning).pop_front().unwrap_or(Ok(None))
    }

    async fn unsettled_intents(
        &self,
        _operation: &Operation,
        settle: bool,
    ) -> Result<Vec<UnsettledIntent>, ViewError> {
        self.ask(if settle {
            "unsettled_intents (settling)"
        } else {
            "unsettled_intents"
        });
        let mut unsettled = lock(&self.unsettled);
        if settle && self.settles {
            unsettled.clear();
        }
        Ok(unsettled.clone())
    }

    async fn intents_of(&self, operation: &Operation) -> Result<Vec<UnsettledIntent>, ViewError> {
        self.ask("intents_of");
        let own = operation.to_string();
        Ok(lock(&self.unsettled)
            .iter()
            .filter(|intent| intent.operation == own)
            .cloned()
            .collect())
    }
}
