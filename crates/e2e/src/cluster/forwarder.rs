//! Stands in for a DNS name: a port whose new connections can be sent to another address.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub struct Forwarder {
    target: Arc<Mutex<Option<SocketAddr>>>,
    thread: Option<JoinHandle<()>>,
}

impl Forwarder {
    /// Listens in the network namespace of the calling thread.
    pub fn start(address: SocketAddr, target: SocketAddr) -> io::Result<Self> {
        let (listener, target) = (TcpListener::bind(address)?, Arc::new(Mutex::new(Some(target))));
        listener.set_nonblocking(true)?;
        let shared = Arc::clone(&target);
        let current = move || *shared.lock().expect("no panic");
        let thread = thread::spawn(move || {
            while let Some(target) = current() {
                match listener.accept() {
                    Ok((near, _)) => drop(splice(near, target)),
                    Err(_) => thread::sleep(Duration::from_millis(10)),
                }
            }
        });
        Ok(Self { target, thread: Some(thread) })
    }

    /// Changes the target. Open connections keep the old one.
    pub fn point_to(&self, target: SocketAddr) {
        *self.target.lock().expect("no panic") = Some(target);
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        *self.target.lock().expect("no panic") = None;
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn splice(near: TcpStream, target: SocketAddr) -> io::Result<()> {
    let far = TcpStream::connect(target)?;
    for (mut from, mut to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
        to.set_nodelay(true)?;
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    }
    Ok(())
}
