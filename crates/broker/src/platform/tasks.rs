//! Starts Tokio tasks.
//!
//! Tokio compiles about 25 KiB of code for each type of future that it runs. These functions box
//! their argument, so that all callers share that code.

use futures_util::FutureExt as _;
use std::any::Any;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

type Erased = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), work)
}

/// Like [`Handle::spawn`].
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(work.boxed())
}

/// Runs blocking work on the current runtime's blocking pool, and returns its result. The work
/// starts at the first poll. A panic propagates. If the runtime shuts down first, this never
/// returns.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = blocking_erased(Box::new(move || Box::new(work()))).await;
    // invariant: the result is the box that the closure above has made.
    *result.downcast().expect("the result has the type of the work")
}

async fn blocking_erased(work: Box<dyn FnOnce() -> Erased + Send>) -> Erased {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and is about to drop this task too.
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(blocking(|| vec![1, 2]).await, [1, 2]);
        let failing = blocking::<()>(|| std::panic::resume_unwind(Box::new(7_u8)));
        let panic = spawn(failing).await.unwrap_err().into_panic();
        assert_eq!(panic.downcast_ref(), Some(&7_u8));
    }
}
