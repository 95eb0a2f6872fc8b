//! The monotonic clock used for lock expiry. It includes time spent suspended.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A monotonic clock that keeps counting while the machine is suspended.
///
/// The origin is arbitrary: only differences between readings in one process are meaningful.
pub trait Clock: Send + Sync {
    /// The time since an arbitrary fixed point in the past.
    fn now(&self) -> Duration;
}

/// The kernel's `CLOCK_BOOTTIME`.
///
/// `std::time::Instant` stops while a machine is suspended (a paused virtual machine, a laptop), so
/// a holder would consider its Lease valid after other processes have observed it expire.
#[derive(Clone, Copy, Debug, Default)]
pub struct BootClock;

/// Other systems use the closest equivalent, so that the tests run on a developer's machine.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

impl Clock for BootClock {
    fn now(&self) -> Duration {
        // The kernel never returns a negative time or more than a second of nanoseconds.
        Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_clock_advances() {
        let first = BootClock.now();
        std::thread::sleep(Duration::from_millis(5));
        assert!(BootClock.now() >= first + Duration::from_millis(5));
    }
}
