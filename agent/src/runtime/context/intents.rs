//! The intents that name this process as their sender.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::runtime::key::Key;
use crate::runtime::table::locked;

/// The key of each machine's latest intent. It stays after the intent's operation is deleted.
#[derive(Default)]
pub struct OwnIntents(Mutex<BTreeMap<String, (Key, String)>>);

impl OwnIntents {
    pub fn record(&self, machine: Key, intent: String) {
        locked(&self.0).insert(machine.uid.clone(), (machine, intent));
    }

    pub fn take(&self) -> Vec<(Key, String)> {
        std::mem::take(&mut *locked(&self.0))
            .into_values()
            .collect()
    }
}
