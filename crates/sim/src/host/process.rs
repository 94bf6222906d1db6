//! Machines, their processes, and the turns of tasks.
//!
//! A killed process never gets another turn, and nothing of it is dropped, as in a real crash.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::time::Duration;

use courant_storage::platform::Task;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

use super::{below, now_ms, watchdog};

/// The wall clock at the start of every run: January 1, 2030.
const START_WALL_MS: u64 = 1_893_456_000_000;
/// The time from a boot to the start of a process.
const BOOT_MS: u64 = 20_000;

static CURRENT: Mutex<Option<&'static Process>> = Mutex::new(None);
static LAST_ID: AtomicU64 = AtomicU64::new(0);
static OUTSIDE: LazyLock<&'static Process> =
    LazyLock::new(|| Process::start("outside", Machine::new(), Jitter::default()));

/// The clocks and the memory of a machine.
#[derive(Debug, Default)]
pub(crate) struct Machine {
    boot_id: AtomicU64,
    booted_at_ms: AtomicU64,
    wall_offset_ms: AtomicI64,
    resident_bytes: AtomicU64,
}

impl Machine {
    pub(crate) fn new() -> &'static Self {
        let machine = Box::leak(Box::<Self>::default());
        machine.reboot();
        machine
    }

    pub(crate) fn reboot(&self) {
        self.boot_id.store(LAST_ID.fetch_add(1, Relaxed) + 1, Relaxed);
        self.booted_at_ms.store(now_ms(), Relaxed);
    }

    /// Returns the ID of the current boot, and the milliseconds since then.
    pub(super) fn boot(&self) -> (u64, u64) {
        (self.boot_id.load(Relaxed), BOOT_MS + now_ms() - self.booted_at_ms.load(Relaxed))
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        (START_WALL_MS + now_ms()).saturating_add_signed(self.wall_offset_ms.load(Relaxed))
    }

    pub(crate) fn step_clock(&self, by_ms: i64) {
        self.wall_offset_ms.fetch_add(by_ms, Relaxed);
    }

    pub(super) fn resident_bytes(&self) -> u64 {
        self.resident_bytes.load(Relaxed)
    }

    pub(crate) fn set_resident_bytes(&self, bytes: u64) {
        self.resident_bytes.store(bytes, Relaxed);
    }
}

/// How often a process postpones a task or thread that is ready, in thousandths of its turns.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Jitter {
    /// The others that are ready go first.
    pub(crate) reorders: u64,
    /// It waits for up to `delay_ms_max`.
    pub(crate) delays: u64,
    pub(crate) delay_ms_max: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Paused,
    Killed,
}

/// One run of a program on a machine.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(super) machine: &'static Machine,
    jitter: Jitter,
    state: watch::Sender<State>,
    /// The tasks that have become ready during a pause.
    paused: Mutex<Vec<Waker>>,
    /// The number of tasks and threads by name.
    tasks: Mutex<BTreeMap<&'static str, usize>>,
}

impl Process {
    pub(crate) fn start(name: &str, machine: &'static Machine, jitter: Jitter) -> &'static Self {
        Box::leak(Box::new(Self {
            name: name.to_owned(),
            id: LAST_ID.fetch_add(1, Relaxed) + 1,
            machine,
            jitter,
            state: watch::Sender::new(State::Running),
            paused: Mutex::default(),
            tasks: Mutex::default(),
        }))
    }

    /// Returns the process whose turn it is.
    pub(crate) fn current() -> &'static Self {
        let current = *CURRENT.lock();
        current.unwrap_or_else(|| *OUTSIDE)
    }

    /// Runs a function as this process. It must not block.
    pub(crate) fn enter<T>(&'static self, run: impl FnOnce() -> T) -> T {
        let before = CURRENT.lock().replace(self);
        let result = run();
        *CURRENT.lock() = before;
        result
    }

    /// Starts a task of this process.
    pub(crate) fn spawn<T: Send + 'static>(
        &'static self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.enter(|| courant::tasks::spawn(work))
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        if self.is_alive() {
            self.state.send_replace(if is_paused { State::Paused } else { State::Running });
            self.paused.lock().drain(..).for_each(Waker::wake);
        }
    }

    pub(crate) fn kill(&self) {
        self.state.send_replace(State::Killed);
    }

    pub(crate) fn is_alive(&self) -> bool {
        *self.state.borrow() != State::Killed
    }

    /// Returns true if the process is neither paused nor killed.
    pub(crate) fn is_running(&self) -> bool {
        *self.state.borrow() == State::Running
    }

    pub(crate) async fn killed(&self) {
        drop(self.state.subscribe().wait_for(|it| *it == State::Killed).await);
    }

    /// Returns the number of tasks and threads by name.
    pub(crate) fn tasks(&self) -> BTreeMap<&'static str, usize> {
        self.tasks.lock().clone()
    }

    pub(super) fn add_task(&'static self, name: &'static str) -> Turns {
        *self.tasks.lock().entry(name).or_default() += 1;
        Turns { process: self, name, delay: None }
    }
}

/// Decides when one task runs.
pub(super) struct Turns {
    process: &'static Process,
    name: &'static str,
    delay: Option<Pin<Box<Sleep>>>,
}

impl Turns {
    fn is_postponed(&mut self, context: &mut Context<'_>) -> bool {
        let Jitter { reorders, delays, delay_ms_max } = self.process.jitter;
        if self.delay.is_none() && reorders + delays > 0 {
            let roll = below(1000);
            if roll < reorders {
                context.waker().wake_by_ref();
                return true;
            }
            if roll < reorders + delays {
                self.delay = Some(Box::pin(sleep(Duration::from_millis(1 + below(delay_ms_max)))));
            }
        }
        self.delay.take_if(|it| it.as_mut().poll(context).is_ready());
        self.delay.is_some()
    }
}

impl Task for Turns {
    fn take_turn(&mut self, context: &mut Context<'_>, poll: &mut dyn FnMut(&mut Context<'_>)) {
        let state = *self.process.state.borrow();
        if state == State::Paused {
            self.process.paused.lock().push(context.waker().clone());
        } else if state == State::Running && !self.is_postponed(context) {
            watchdog::note_turn(self.process, self.name);
            self.process.enter(|| poll(context));
        }
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        self.process.tasks.lock().entry(self.name).and_modify(|count| *count -= 1);
    }
}
