//! Blocking work that waits for simulated time.
//!
//! Work that may wait runs on a thread of its own, so that it can stop halfway, with its locks and with what it has
//! read so far, while the rest of the node goes on. Only one thread runs at a time: the simulation stands still until
//! the work waits or ends. A seed therefore still determines the run.
//!
//! There is one exception. If the running thread needs a lock that waiting work holds, simulated time cannot advance.
//! The waiting work notices this, and goes on early, as if its operation had been faster.

use std::any::Any;
use std::cell::RefCell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;

/// How often waiting work checks whether the running thread is blocked, in real time.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// After so many checks in a row, the running thread waits for a lock.
const CHECKS: u32 = 4;

/// Stands for no thread: another one is about to run.
const CHANGING: i32 = 0;

type Panic = Box<dyn Any + Send>;

/// The payload that ends work whose process was killed.
struct Killed;

#[derive(Debug)]
enum Turn {
    /// The work runs, and the simulation waits.
    Work,
    /// The simulation runs until this time has passed.
    Simulation(Duration),
    /// Both run, because the simulation needs a lock that the work holds.
    Both,
    /// The work has ended, perhaps in a panic.
    Done(Option<Panic>),
}

#[derive(Debug)]
struct Shared {
    turn: Mutex<Turn>,
    changed: Condvar,
    /// The thread that runs, of all that belong to the same simulation, or [`CHANGING`].
    running: Arc<AtomicI32>,
    /// The thread of this work, once it has started.
    thread: AtomicI32,
    /// Whether the process that the work belongs to was killed.
    is_killed: Arc<AtomicBool>,
}

/// Work on a thread of its own.
#[derive(Debug)]
pub(crate) struct BlockingWork {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

thread_local! {
    /// The work that this thread runs, unless it is the thread of a simulation.
    static WORK: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
    /// The thread that runs, of the simulation on this thread.
    static RUNNING: Arc<AtomicI32> = Arc::new(AtomicI32::new(this_thread()));
}

/// The kernel's id of the calling thread.
fn this_thread() -> i32 {
    let link = fs::read_link("/proc/thread-self").expect("/proc is mounted");
    link.file_name()
        .and_then(|id| id.to_str()?.parse().ok())
        .expect("the link ends with a thread id")
}

/// Whether a thread sleeps in the kernel, for example because it waits for a lock.
fn sleeps(thread: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/self/task/{thread}/stat")).unwrap_or_default();
    stat.rsplit_once(')')
        .is_some_and(|(_, rest)| rest.starts_with(" S"))
}

/// Lets simulated time pass, and with it the rest of the node. Does nothing for work that must not wait. Returns false
/// if the time has not passed, because the simulation needs a lock that this work holds, or because the work was
/// killed.
pub(crate) fn sleep(time: Duration) -> bool {
    // Killed work unwinds. Its destructors must not do so again, which would end the whole test.
    !std::thread::panicking()
        && WORK
            .with_borrow(Clone::clone)
            .is_none_or(|work| work.sleep(time))
}

/// Whether the calling thread can wait for simulated time.
pub(crate) fn can_sleep() -> bool {
    WORK.with_borrow(Option::is_some)
}

impl Shared {
    fn sleep(&self, time: Duration) -> bool {
        let mut turn = self.turn.lock();
        if matches!(*turn, Turn::Work) {
            self.running.store(CHANGING, Ordering::SeqCst);
        }

        *turn = Turn::Simulation(time);
        self.changed.notify_all();

        let mut checks = 0;
        while matches!(*turn, Turn::Simulation(_)) && !self.is_killed.load(Ordering::SeqCst) {
            let is_blocked = self.changed.wait_for(&mut turn, CHECK_INTERVAL).timed_out()
                && sleeps(self.running.load(Ordering::SeqCst));
            checks = if is_blocked { checks + 1 } else { 0 };

            if checks == CHECKS && matches!(*turn, Turn::Simulation(_)) {
                *turn = Turn::Both;
            }
        }

        let has_passed = !matches!(*turn, Turn::Both);
        if has_passed {
            self.running
                .store(self.thread.load(Ordering::SeqCst), Ordering::SeqCst);
        }

        drop(turn);

        if self.is_killed.load(Ordering::SeqCst) {
            // Does not call the panic hook.
            resume_unwind(Box::new(Killed));
        }

        has_passed
    }
}

impl BlockingWork {
    /// Starts work that belongs to a runtime. It first runs in [`proceed`](Self::proceed).
    pub(crate) fn start(
        runtime: Handle,
        is_killed: Arc<AtomicBool>,
        work: Box<dyn FnOnce() + Send>,
    ) -> Self {
        let shared = Arc::new(Shared {
            turn: Mutex::new(Turn::Simulation(Duration::ZERO)),
            changed: Condvar::new(),
            running: RUNNING.with(Arc::clone),
            thread: AtomicI32::new(CHANGING),
            is_killed,
        });

        let work_shared = Arc::clone(&shared);
        let run = move || {
            let shared = work_shared;
            shared.thread.store(this_thread(), Ordering::SeqCst);
            WORK.set(Some(Arc::clone(&shared)));

            let _runtime = runtime.enter();

            {
                let mut turn = shared.turn.lock();
                while matches!(*turn, Turn::Simulation(_)) {
                    shared.changed.wait(&mut turn);
                }
            }

            shared
                .running
                .store(shared.thread.load(Ordering::SeqCst), Ordering::SeqCst);

            let is_killed = shared.is_killed.load(Ordering::SeqCst);
            let panic = if is_killed {
                None
            } else {
                catch_unwind(AssertUnwindSafe(work)).err()
            };

            let mut turn = shared.turn.lock();
            if matches!(*turn, Turn::Work) {
                shared.running.store(CHANGING, Ordering::SeqCst);
            }

            *turn = Turn::Done(panic.filter(|panic| !panic.is::<Killed>()));
            shared.changed.notify_all();
        };

        #[expect(
            clippy::disallowed_methods,
            reason = "this is the simulation's Offload"
        )]
        let thread = std::thread::Builder::new()
            .name("blocking work".to_owned())
            .stack_size(1024 * 1024)
            .spawn(run);

        Self {
            shared,
            thread: Some(thread.expect("threads can be started")),
        }
    }

    /// Lets the work run until it waits or ends. Returns how long it waits, or `None` at its end.
    ///
    /// # Panics
    /// If the work has panicked.
    pub(crate) fn proceed(&mut self) -> Option<Duration> {
        let mut turn = self.shared.turn.lock();
        if matches!(*turn, Turn::Simulation(_)) {
            *turn = Turn::Work;
            self.shared.running.store(CHANGING, Ordering::SeqCst);
            self.shared.changed.notify_all();
        } else {
            self.shared
                .running
                .store(self.shared.thread.load(Ordering::SeqCst), Ordering::SeqCst);
        }

        while matches!(*turn, Turn::Work | Turn::Both) {
            self.shared.changed.wait(&mut turn);
        }

        self.shared.running.store(this_thread(), Ordering::SeqCst);

        match &mut *turn {
            Turn::Simulation(time) => Some(*time),
            Turn::Done(panic) => {
                if let Some(panic) = panic.take() {
                    let message = panic.downcast_ref::<String>().map(String::as_str);
                    let message = message
                        .or_else(|| panic.downcast_ref::<&str>().copied())
                        .unwrap_or("no message");
                    panic!("blocking work panicked: {message}");
                }

                None
            }
            Turn::Work | Turn::Both => unreachable!("waited for the end of these"),
        }
    }
}

impl Drop for BlockingWork {
    /// Ends unfinished work where it waits: its process was killed.
    fn drop(&mut self) {
        {
            let mut turn = self.shared.turn.lock();
            if !matches!(*turn, Turn::Done(_)) {
                self.shared.is_killed.store(true, Ordering::SeqCst);
                if matches!(*turn, Turn::Simulation(_)) {
                    *turn = Turn::Work;
                }
                self.shared.changed.notify_all();
            }
        }

        self.shared.running.store(CHANGING, Ordering::SeqCst);

        if let Some(thread) = self.thread.take() {
            // It has caught all panics.
            let _ = thread.join();
        }

        self.shared.running.store(this_thread(), Ordering::SeqCst);
    }
}
