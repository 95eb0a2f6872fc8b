//! Test doubles for the clock, the Lease store and the cluster view.

mod clock;
mod store;
mod view;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use clock::ManualClock;
pub use store::{Fault, MemoryStore};
pub use view::{Asked, ScriptedView};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
