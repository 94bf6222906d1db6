//! openraft's tokio runtime, with longer timeouts for RPCs.
//!
//! openraft discards a vote that takes longer than the shortest election timeout, and has no
//! setting for that. A voter has to sync first, so slow disks could never elect a leader.

use openraft::impls::TokioRuntime as Tokio;
use openraft::{AsyncRuntime, OptionalSend};
use std::time::Duration;
use tokio::time::Timeout;

const TIMEOUT_FACTOR: u32 = 16;

#[derive(Debug)]
pub(crate) struct Patient(Tokio);

impl AsyncRuntime for Patient {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type ThreadLocalRng = <Tokio as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Tokio as AsyncRuntime>::Mpsc;
    type Watch = <Tokio as AsyncRuntime>::Watch;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type JoinHandle<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Mutex<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;

    fn timeout<R, F: Future<Output = R> + OptionalSend>(time: Duration, work: F) -> Timeout<F> {
        Tokio::timeout(time.saturating_mul(TIMEOUT_FACTOR), work)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(at: Self::Instant, f: F) -> Timeout<F> {
        Tokio::timeout_at(at, f)
    }

    fn spawn<T>(work: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // The box keeps Tokio's task code from being compiled for each type of future.
        Tokio::spawn(futures_util::FutureExt::boxed(work))
    }

    fn sleep(time: Duration) -> Self::Sleep {
        Tokio::sleep(time)
    }

    fn sleep_until(at: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(at)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Tokio::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Tokio::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, work: F) -> T {
        self.0.block_on(work)
    }
}
