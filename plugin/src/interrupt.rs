//! Handles Ctrl-C. The program exits immediately unless a command needs to report its state first.

use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::exit;

static LISTENERS: AtomicUsize = AtomicUsize::new(0);

/// While it lives, Ctrl-C is left to whoever waits for [`pressed`].
#[derive(Debug)]
pub(crate) struct Listening;

impl Listening {
    pub fn begin() -> Self {
        static OTHERWISE: Once = Once::new();
        LISTENERS.fetch_add(1, Ordering::SeqCst);
        // Whoever has asked tokio for the signal once no longer gets its default, which is to end.
        OTHERWISE.call_once(|| drop(std::thread::spawn(end_if_nobody_listens)));
        Self
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        LISTENERS.fetch_sub(1, Ordering::SeqCst);
    }
}

/// On a thread of its own: a question to the person blocks the others.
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

/// Ends with Ctrl-C.
pub(crate) async fn pressed() {
    // Where no handler can be had, nothing is ever broken off.
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}
