//! A broker in a program whose threads are not all those of a tokio runtime.

use courant::{Broker, OpenError, Options};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

#[test]
fn a_thread_without_a_runtime_is_told_what_it_needs() {
    let folder = tempfile::tempdir().unwrap();
    let opening = pin!(Broker::open(folder.path().join("data"), Options::default()));
    let Poll::Ready(opened) = opening.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("it waits for a runtime that is not there");
    };
    for error in [opened.unwrap_err(), Broker::in_memory(Options::default()).unwrap_err()] {
        assert!(matches!(error, OpenError::NoRuntime), "{error}");
        assert!(error.to_string().contains("runtime.enter()"), "{error}");
    }
    assert!(!folder.path().join("data").exists());
}

#[test]
fn a_session_begins_on_any_thread() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let broker = runtime.block_on(Broker::open(folder.path(), Options::default())).unwrap();
    // This thread has no runtime now.
    let session = broker.session("any").unwrap();
    drop(session);
    runtime.block_on(broker.close()).unwrap();
}
