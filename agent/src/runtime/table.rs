//! Keeps state for each object between reconciles. The state is lost when leadership ends.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::settings::Settings;

/// Values by key, each created on first use. Clones share the values.
pub struct Table<T>(Arc<Rows<T>>);

struct Rows<T> {
    settings: Settings,
    new: fn(&Settings) -> T,
    values: Mutex<BTreeMap<String, Arc<T>>>,
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Table<T> {
    /// For a table by UID, use [`Tables::add`].
    pub fn new(settings: &Settings, new: fn(&Settings) -> T) -> Self {
        Self(Arc::new(Rows {
            settings: settings.clone(),
            new,
            values: Mutex::default(),
        }))
    }

    pub fn get(&self, key: &str) -> Arc<T> {
        let mut values = locked(&self.0.values);
        let entry = values.entry(key.to_owned());
        Arc::clone(entry.or_insert_with(|| Arc::new((self.0.new)(&self.0.settings))))
    }

    pub fn contains(&self, key: &str) -> bool {
        locked(&self.0.values).contains_key(key)
    }

    pub fn values(&self) -> Vec<Arc<T>> {
        locked(&self.0.values).values().cloned().collect()
    }

    /// Removes a value if `is_unused`, which runs while the table is locked, returns true.
    pub fn remove_if(&self, key: &str, is_unused: impl FnOnce(&T) -> bool) {
        let mut values = locked(&self.0.values);
        if values.get(key).is_some_and(|value| is_unused(value)) {
            values.remove(key);
        }
    }
}

trait Forget: Send + Sync {
    fn forget(&self, uid: &str);
}

impl<T: Send + Sync> Forget for Rows<T> {
    fn forget(&self, uid: &str) {
        locked(&self.values).remove(uid);
    }
}

/// Removes an object from all tables. It neither owns the tables nor gives access to their values.
#[derive(Default)]
pub struct Tables(Mutex<Vec<Weak<dyn Forget>>>);

impl Tables {
    /// Creates a table whose keys are UIDs.
    pub fn add<T: Send + Sync + 'static>(
        &self,
        settings: &Settings,
        new: fn(&Settings) -> T,
    ) -> Table<T> {
        let table = Table::new(settings, new);
        locked(&self.0).push(Arc::<Rows<T>>::downgrade(&table.0));
        table
    }

    pub fn forget(&self, uid: &str) {
        for table in locked(&self.0).iter().filter_map(Weak::upgrade) {
            table.forget(uid);
        }
    }
}

/// Locks `mutex` even if a reconcile has panicked while holding it.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_forgotten_in_every_table_and_the_others_are_kept() {
        let (tables, settings) = (Tables::default(), Settings::default());
        let both = [(); 2].map(|()| tables.add(&settings, |_| Mutex::new(0)));
        for (table, uid) in both.iter().flat_map(|table| [(table, "a"), (table, "b")]) {
            *locked(&table.get(uid)) += 1;
        }
        tables.forget("a");
        for table in both {
            assert_eq!(["a", "b"].map(|uid| *locked(&table.get(uid))), [0, 1]);
        }
    }
}
