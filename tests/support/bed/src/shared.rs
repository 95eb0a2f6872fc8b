//! Test beds that the tests of one process share.
//!
//! A test has exclusive use of its bed until its thread ends. At most `ICHOR_BEDS` beds (default
//! 3) run at a time. Start the binary with more threads than tests, so that all tests queue at
//! once: each bed then starts only once and runs its tests in the order of their names.

mod pool;

use std::cell::RefCell;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use crate::bed::{Bed, BedOptions};
use pool::{Group, Lease, Pool};

static POOL: LazyLock<Pool<Running>> = LazyLock::new(|| {
    let size = std::env::var("ICHOR_BEDS").ok();
    Pool::new(size.and_then(|size| size.parse().ok()).unwrap_or(3).max(1))
});

/// How long a test waits for the harness to start the other test threads.
const GATHER: Duration = Duration::from_millis(500);

thread_local! {
    static TURN: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

/// A bed that starts on first use, and stops when it is idle while another bed runs.
pub struct SharedBed {
    options: fn() -> BedOptions,
    slow: bool,
    /// Whether no test sees the changes of another.
    is_private: bool,
}

impl SharedBed {
    /// Declares a bed. All tests with equal options share it.
    pub const fn new(options: fn() -> BedOptions) -> Self {
        Self {
            options,
            slow: false,
            is_private: false,
        }
    }

    /// Declares a bed whose tests take minutes. It starts before the others.
    pub const fn slow(options: fn() -> BedOptions) -> Self {
        Self {
            slow: true,
            ..Self::new(options)
        }
    }

    /// Declares a bed that is not shared: each test starts its own.
    pub const fn own(options: fn() -> BedOptions) -> Self {
        Self {
            is_private: true,
            ..Self::new(options)
        }
    }

    /// Runs a test on the bed. If the test panics, the next test gets a new bed.
    pub fn run<T>(&self, test: impl AsyncFnOnce(&'static Bed) -> T) -> T {
        self.run_at(Order::ByName, async |bed| test(bed).await)
    }

    /// Runs a test that needs the bed's initial state, before the bed's other tests.
    pub fn run_first<T>(&self, test: impl AsyncFnOnce(&'static Bed) -> T) -> T {
        self.run_at(Order::First, async |bed| test(bed).await)
    }

    /// Runs a test whose changes cannot be undone, after the bed's other tests.
    pub fn run_last<T>(&self, test: impl AsyncFnOnce(&'static Arc<Bed>) -> T) -> T {
        self.run_at(Order::Last, test)
    }

    fn run_at<T>(&self, order: Order, test: impl AsyncFnOnce(&'static Arc<Bed>) -> T) -> T {
        let options = (self.options)();
        let owner = self.is_private.then(|| std::thread::current().id());
        let id =
            BuildHasherDefault::<DefaultHasher>::default().hash_one((options.sharing_key(), owner));
        let mut turn = Turn::take(
            Some(Group {
                id,
                slow: self.slow,
            }),
            order,
        );
        let running = turn.lease.resource.take();
        let running = running.unwrap_or_else(|| Running::start(options));
        let bed = running.bed.0;
        let result = running.runtime.block_on(async {
            let result = test(bed).await;
            bed.proxy().faults().clear();
            result
        });
        turn.lease.resource = Some(running);
        TURN.set(Some(turn));
        result
    }
}

/// Waits for a free slot and holds it until the test ends. For tests that start their own bed.
pub fn reserve_slot() {
    TURN.set(Some(Turn::take(None, Order::ByName)));
}

#[derive(Clone, Copy)]
enum Order {
    First,
    ByName,
    Last,
}

/// One test's use of a slot. Its duration is appended to the file `ICHOR_TEST_TIMES`.
struct Turn {
    lease: Lease<'static, Running>,
    test: String,
    started: Instant,
}

impl Turn {
    fn take(group: Option<Group>, order: Order) -> Self {
        let held = TURN.take().filter(|turn| turn.lease.group() == group);
        held.unwrap_or_else(|| {
            let test = std::thread::current().name().unwrap_or("").to_owned();
            let ticket = POOL.enqueue(group, &format!("{} {test}", order as u8));
            std::thread::sleep(GATHER);
            Self {
                lease: POOL.wait(&ticket),
                test,
                started: Instant::now(),
            }
        })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(path) = std::env::var_os("ICHOR_TEST_TIMES") else {
            return;
        };
        let seconds = self.started.elapsed().as_secs_f64();
        let line = format!("{seconds:7.1} s  {}\n", self.test);
        let file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            eprintln!("failed to record the duration of {}: {error}", self.test);
        }
    }
}

struct Running {
    // Dropped first, so that no task restarts a process during cleanup.
    runtime: Runtime,
    bed: Leaked,
}

impl Running {
    #[allow(clippy::panic, reason = "fails the calling test")]
    fn start(options: BedOptions) -> Self {
        let runtime = Runtime::new().unwrap_or_else(|e| panic!("failed to start a runtime: {e}"));
        let bed = runtime.block_on(Bed::start(options));
        let bed = bed.unwrap_or_else(|e| panic!("failed to start the test bed: {e}"));
        Self {
            runtime,
            bed: Leaked(Box::leak(Box::new(Arc::new(bed)))),
        }
    }
}

/// Tests borrow a bed for `'static`, so its memory is never freed. Its processes and files are.
struct Leaked(&'static Arc<Bed>);

impl Drop for Leaked {
    fn drop(&mut self) {
        self.0.clean_up();
    }
}
