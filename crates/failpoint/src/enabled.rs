//! The effect of a fail point in a test build.

use std::cell::RefCell;

type Handler = Box<dyn Fn(&str)>;

thread_local! {
    static HANDLER: RefCell<Handler> = RefCell::new(Box::new(abort_if_selected));
}

/// Aborts the process if `ICHOR_FAILPOINT` names this point, unless the thread has its own handler.
pub fn hit(point: &str) {
    assert!(
        crate::names().contains(&point),
        "{point} is not listed in POINTS"
    );
    HANDLER.with_borrow(|handler| handler(point));
}

/// Passes the current thread's fail points to `handler`, for agents that share a process.
pub fn set_handler(handler: impl Fn(&str) + 'static) {
    HANDLER.set(Box::new(handler));
}

fn abort_if_selected(point: &str) {
    if std::env::var("ICHOR_FAILPOINT").is_ok_and(|wanted| wanted == point) {
        tracing::warn!(point, "killed at a fail point");
        std::process::abort();
    }
}
