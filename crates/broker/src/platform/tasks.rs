//! Starts Tokio tasks.
//!
//! Tokio compiles about 25 KiB of code for each type of future that it runs. These functions box
//! their argument, so that all callers share that code. They also tell a simulator about the task.

use super::threads;
use courant_storage::platform::{Task, host};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::any::Any;
use std::task::Poll;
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
    let task = host().map(|host| host.add_task(std::any::type_name_of_val(&work)));
    let work = work.boxed();
    runtime.spawn(if let Some(task) = task { in_turns(task, work) } else { work })
}

/// Returns a future that a simulator polls when it chooses.
fn in_turns<T: 'static>(
    mut task: Box<dyn Task>,
    mut work: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    Box::pin(std::future::poll_fn(move |context| {
        let mut polled = Poll::Pending;
        task.take_turn(context, &mut |context| polled = work.poll_unpin(context));
        polled
    }))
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
    match start_blocking(&Handle::current(), work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and is about to drop this task too.
        Err(_) => std::future::pending().await,
    }
}

/// Like [`Handle::spawn_blocking`].
pub(crate) fn start_blocking<T: Send + 'static>(
    runtime: &Handle,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    if host().is_none() {
        return runtime.spawn_blocking(work);
    }
    let (done, result) = tokio::sync::oneshot::channel();
    drop(threads::spawn("blocking", move || drop(done.send(work()))));
    // invariant: a simulated thread always starts, and its panic ends the simulation.
    spawn_on(runtime, result.map(|it| it.expect("the thread has sent its result")))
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
