//! The paused clock that everything in one simulation shares.

use std::cell::Cell;
use std::time::Duration;

use jiff::Timestamp;
use tokio::runtime::RngSeed;
use tokio::time::Instant;

use crate::{journal, seed};

/// Monday, 4 January 2021, 00:00 UTC. In the past, so that code which reads the host's clock fails
/// today instead of on some later day.
const EPOCH: Timestamp = Timestamp::constant(1_609_718_400, 0);

thread_local! {
    static STARTED: Cell<Option<Instant>> = const { Cell::new(None) };
    static SKIPPED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs `test` on a new thread with a paused clock, which advances whenever all tasks wait.
/// The same seed gives the same run.
pub fn simulate<T: Send>(test: impl AsyncFnOnce() -> T + Send) -> T {
    let run = || {
        fastrand::seed(seed::current());
        ichor_clock::blocking::stop_tasks_meanwhile();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.rng_seed(RngSeed::from_bytes(&seed::current().to_le_bytes()));
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        let logs = tracing_subscriber::fmt()
            .with_env_filter(std::env::var("RUST_LOG").unwrap_or("off".into()))
            .with_timer(Monotonic)
            .with_test_writer();
        let _logs = tracing::subscriber::set_default(logs.finish());
        tokio::task::LocalSet::new().block_on(&runtime, async {
            STARTED.set(Some(Instant::now()));
            ichor_clock::set_source(now);
            let _ending = Ending;
            test().await
        })
    };
    std::thread::scope(|scope| {
        let ended = seed::spawn(scope, run).join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Saves the journal, and prints how to repeat a run that has failed.
struct Ending;

impl Drop for Ending {
    fn drop(&mut self) {
        let (thread, seed) = (std::thread::current(), seed::current());
        let test = thread.name().unwrap();
        journal::save(test);
        // A failed case prints a command with its name.
        if std::thread::panicking() && !test.starts_with("cases::") {
            let long = std::env::var_os("ICHOR_LONG").map_or("", |_| " ICHOR_LONG=1");
            println!(
                "To repeat this run: make simulation ICHOR_SEED={seed}{long} FILTER={test} TEST_FLAGS=--include-ignored"
            );
        }
    }
}

/// The monotonic time since the simulation began.
pub fn elapsed() -> Duration {
    STARTED.get().unwrap().elapsed()
}

pub fn now() -> Timestamp {
    EPOCH + elapsed() + SKIPPED.get()
}

/// The wall-clock time as Kubernetes stores it, in whole seconds.
pub fn stamp() -> String {
    format!("{:.0}", now())
}

/// Sets the wall clock forward to the next time that is `offset` into a `period`. This passes idle
/// days without simulating every health check.
pub fn skip_to_next(period: Duration, offset: Duration) {
    let since_epoch = (elapsed() + SKIPPED.get()).as_secs();
    let into_period = (since_epoch + period.as_secs() - offset.as_secs()) % period.as_secs();
    SKIPPED.set(SKIPPED.get() + Duration::from_secs(period.as_secs() - into_period));
}

pub async fn seconds(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

pub async fn minutes(count: u64) {
    seconds(count * 60).await;
}

pub struct Monotonic;

impl ichor_lock::Clock for Monotonic {
    fn now(&self) -> Duration {
        elapsed()
    }
}

impl tracing_subscriber::fmt::time::FormatTime for Monotonic {
    fn format_time(
        &self,
        to: &mut tracing_subscriber::fmt::format::Writer<'_>,
    ) -> std::fmt::Result {
        write!(to, "{:8.3}", elapsed().as_secs_f64())
    }
}
