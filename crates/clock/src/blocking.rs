//! Blocking work, whose end would otherwise fall at a random point among a simulation's tasks.

use std::cell::Cell;

use tokio::task::{JoinError, JoinHandle};

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// From now on, the blocking work of the current thread starts when it is awaited, and no task runs
/// until it has ended. Such work must not wait for a task.
pub fn stop_tasks_meanwhile() {
    IS_SIMULATED.set(true);
}

enum Work<F, T> {
    Started(JoinHandle<T>),
    Postponed(F),
}

/// Starts `work` on a thread of tokio's pool. Code that runs in the simulation must not call
/// `tokio::task::spawn_blocking`.
pub fn spawn<F, T>(work: F) -> impl Future<Output = Result<T, JoinError>>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    #[allow(clippy::disallowed_methods, reason = "this is the replacement")]
    let start = tokio::task::spawn_blocking;
    let work = if IS_SIMULATED.get() {
        Work::Postponed(work)
    } else {
        Work::Started(start(work))
    };
    async move {
        match work {
            Work::Started(thread) => thread.await,
            Work::Postponed(work) => {
                let thread = start(work);
                while !thread.is_finished() {
                    std::thread::yield_now();
                }
                thread.await
            }
        }
    }
}
