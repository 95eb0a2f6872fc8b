//! Handles Ctrl-C. The program exits immediately unless a command needs to report its state first.

use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::ui::error::exit;

static LISTENERS: AtomicUsize = AtomicUsize::new(0);

/// While this guard exists, Ctrl-C goes to the task that awaits [`pressed`] instead of exiting.
#[derive(Debug)]
pub(crate) struct Listening;

impl Listening {
    pub fn begin() -> Self {
        static OTHERWISE: Once = Once::new();
        LISTENERS.fetch_add(1, Ordering::SeqCst);
        // Once tokio handles the signal, the default action of exiting is never restored.
        OTHERWISE.call_once(|| drop(std::thread::spawn(end_if_nobody_listens)));
        Self
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        LISTENERS.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Runs on its own thread, because a prompt blocks the main thread.
fn end_if_nobody_listens() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let Ok(runtime) = runtime else { return };
    runtime.block_on(async {
        while tokio::signal::ctrl_c().await.is_ok() {
            if LISTENERS.load(Ordering::SeqCst) == 0 {
                std::process::exit(exit::INTERRUPTED.into());
            }
        }
    });
}

/// Completes when the user presses Ctrl-C.
pub(crate) async fn pressed() {
    // If no signal handler can be installed, never complete.
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}
