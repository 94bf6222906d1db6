//! The items of `threads.rs` for test builds, which use the [`Host`] if there is one.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LockResult, Mutex, MutexGuard, OnceLock};
use std::task::Waker;
use std::time::Duration;

use super::{Host, host, threads};

pub(super) static HOST: OnceLock<&'static dyn Host> = OnceLock::new();

/// Lets a simulator run the rest of this process. Only the first call has an effect.
pub fn set_host(host: &'static dyn Host) {
    let _ = HOST.set(host);
}

/// The simulated threads that wait for something.
#[derive(Debug, Default)]
struct Waiters(parking_lot::Mutex<Vec<Waker>>);

impl Waiters {
    fn wake(&self) {
        self.0.lock().drain(..).for_each(Waker::wake);
    }

    /// Waits until the next [`Self::wake`] or the timeout.
    fn wait(&self, host: &dyn Host, timeout: Duration) {
        let mut own = None;
        host.wait(timeout, &mut |waker| {
            let mut all = self.0.lock();
            if own.is_none() {
                all.push(own.insert(waker.clone()).clone());
            }
            !all.iter().any(|it| it.will_wake(waker))
        });
        self.0.lock().retain(|it| own.as_ref().is_none_or(|own| !it.will_wake(own)));
    }
}

/// A handle that can wake a thread.
#[derive(Debug, Clone, Default)]
pub struct Thread(Arc<ThreadState>);

#[derive(Debug, Default)]
struct ThreadState {
    real: Option<threads::Thread>,
    is_unparked: AtomicBool,
    parked: Waiters,
    has_ended: AtomicBool,
    joining: Waiters,
}

impl Thread {
    fn of(real: threads::Thread) -> Self {
        Self(Arc::new(ThreadState { real: Some(real), ..ThreadState::default() }))
    }

    /// Ends the thread's current or next [`park_timeout`].
    pub fn unpark(&self) {
        if let Some(real) = &self.0.real {
            return real.unpark();
        }
        self.0.is_unparked.store(true, Relaxed);
        self.0.parked.wake();
    }
}

/// Returns the current thread.
pub fn current() -> Thread {
    host().map_or_else(|| Thread::of(threads::current()), Host::current_thread)
}

/// Blocks until the timeout or [`Thread::unpark`].
pub fn park_timeout(timeout: Duration) {
    let Some(host) = host() else { return threads::park_timeout(timeout) };
    let Thread(state) = host.current_thread();
    // A wait of no time still lets the others take their turns.
    let is_unparked = state.is_unparked.load(Relaxed);
    state.parked.wait(host, if is_unparked { Duration::ZERO } else { timeout });
    state.is_unparked.store(false, Relaxed);
}

/// The permission to wait for the end of a thread.
#[derive(Debug)]
pub struct JoinHandle<T> {
    thread: Thread,
    real: Option<threads::JoinHandle<T>>,
    result: Arc<parking_lot::Mutex<Option<T>>>,
}

impl<T> JoinHandle<T> {
    /// Returns the thread.
    pub fn thread(&self) -> &Thread {
        &self.thread
    }

    /// Waits for the thread's result, or for its panic.
    pub fn join(self) -> std::thread::Result<T> {
        if let Some(real) = self.real {
            return real.join();
        }
        while let Some(host) = host().filter(|_| !self.thread.0.has_ended.load(Relaxed)) {
            self.thread.0.joining.wait(host, Duration::MAX);
        }
        self.result.lock().take().ok_or_else(|| Box::new(()) as _)
    }
}

/// Starts a named thread.
pub fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let result = Arc::<parking_lot::Mutex<_>>::default();
    let Some(host) = host() else {
        let real = threads::spawn(name, run)?;
        let thread = Thread::of(real.thread().clone());
        return Ok(JoinHandle { thread, real: Some(real), result });
    };
    let (thread, slot) = (Thread::default(), Arc::clone(&result));
    let state = Arc::clone(&thread.0);
    let run = move || {
        let value = run();
        *slot.lock() = Some(value);
        state.has_ended.store(true, Relaxed);
        state.joining.wake();
    };
    host.spawn(name, thread.clone(), Box::new(run));
    Ok(JoinHandle { thread, real: None, result })
}

/// A condition variable.
#[derive(Debug, Default)]
pub struct Condvar {
    real: threads::Condvar,
    waiters: Waiters,
}

impl Condvar {
    /// Releases the guard of a mutex until a notification or the timeout. It can return earlier.
    pub fn wait<'a, T>(
        &self,
        mutex: &'a Mutex<T>,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> LockResult<MutexGuard<'a, T>> {
        let Some(host) = host() else { return self.real.wait(mutex, guard, timeout) };
        drop(guard);
        self.waiters.wait(host, timeout);
        mutex.lock()
    }

    /// Wakes at least one waiting thread.
    pub fn notify_one(&self) {
        if host().is_some() { self.waiters.wake() } else { self.real.notify_one() }
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        if host().is_some() { self.waiters.wake() } else { self.real.notify_all() }
    }
}
