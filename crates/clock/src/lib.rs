//! The wall clock and the timing of threads, which a simulation can replace. Safety timers use the
//! monotonic clock instead.

pub mod blocking;

use std::cell::Cell;

use jiff::Timestamp;

thread_local! {
    static SOURCE: Cell<fn() -> Timestamp> = const { Cell::new(Timestamp::now) };
}

/// The wall-clock time. Code that runs in the simulation must not call `Timestamp::now`.
pub fn now() -> Timestamp {
    SOURCE.get()()
}

/// Replaces the wall clock of the current thread.
pub fn set_source(source: fn() -> Timestamp) {
    SOURCE.set(source);
}
