//! The notes that arrive with responses, such as the API server's warnings.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ichor_text::printable;

/// A queue that a session fills, and that the streams empty before they print anything else.
#[derive(Clone, Debug, Default)]
pub struct Notes(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    pending: Vec<String>,
    warned: BTreeSet<String>,
}

impl Notes {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(&self, note: String) {
        self.queue().pending.push(note);
    }

    /// As in kubectl, each warning is printed once.
    pub fn warn(&self, text: String) {
        let note = format!("Warning: {}", printable(&text));
        if self.queue().warned.insert(text) {
            self.add(note);
        }
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.queue().pending)
    }
}
