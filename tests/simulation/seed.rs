//! The seed, which decides everything that varies in a simulation, and tests that run on several.
//!
//! The seed decides the latency of each request, the order of tasks, when the work begins, the machines' keys and IDs, and
//! the inputs of a generated test. In `undisturbed.rs`, it also decides how fast the machines are. `make test` uses seed 0,
//! and fixed seeds for generated tests.
//!
//! Seeding tokio requires `--cfg tokio_unstable`, which `.cargo/config.toml` sets. `RUSTFLAGS`, or `rustflags` for a
//! target, replaces that setting and must include the flag.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

mod tests;

thread_local! {
    static SEED: Cell<u64> = Cell::new(requested().unwrap_or(0));
}

fn requested() -> Option<u64> {
    let seed = std::env::var("ICHOR_SEED").ok().filter(|s| !s.is_empty())?;
    let invalid = |_| panic!("ICHOR_SEED is {seed:?}, but must be a whole number, 0 or higher");
    Some(seed.parse().unwrap_or_else(invalid))
}

/// The seed of the simulations that this thread starts.
pub fn current() -> u64 {
    SEED.get()
}

/// A time in this range, which the seed decides.
pub fn milliseconds(range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(fastrand::u64(range))
}

/// Starts a thread that has the name of the current test, and its seed.
pub fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope std::thread::Scope<'scope, '_>,
    work: impl FnOnce() -> T + Send + 'scope,
) -> std::thread::ScopedJoinHandle<'scope, T> {
    let (seed, test) = (current(), std::thread::current());
    let thread = std::thread::Builder::new()
        .name(test.name().unwrap().to_owned())
        .stack_size(64 << 20);
    let run = move || {
        SEED.set(seed);
        work()
    };
    thread.spawn_scoped(scope, run).unwrap()
}

/// Maps `items` on all cores.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], map: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let (queue, results) = (
        Mutex::new(items.iter().enumerate()),
        Mutex::new(BTreeMap::new()),
    );
    let next = || queue.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            spawn(scope, || {
                while let Some((index, item)) = next() {
                    let result = map(item);
                    results.lock().unwrap().insert(index, result);
                }
            });
        }
    });
    results.into_inner().unwrap().into_values().collect()
}

/// Runs a generated test on each of `seeds`, or only on `ICHOR_SEED`. One seed decides both the
/// test's inputs and its simulation.
pub fn for_each<R: Send>(
    seeds: impl IntoIterator<Item = u64>,
    test: impl Fn(u64) -> R + Sync,
) -> Vec<R> {
    let seeds = requested().map_or_else(|| seeds.into_iter().collect(), |seed| vec![seed]);
    let results = in_parallel(&seeds, |seed| {
        SEED.set(*seed);
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| test(*seed))).map_err(|_| *seed)
    });
    let failed: Vec<_> = results.iter().filter_map(|r| r.as_ref().err()).collect();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    results.into_iter().flatten().collect()
}
