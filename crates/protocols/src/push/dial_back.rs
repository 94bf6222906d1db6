//! Keeps one connection to a consumer that cannot connect to the broker itself.
//!
//! The native adapter serves the socket exactly like one that it has accepted from the dialed
//! address. The consumer logs in with its own credentials.

use super::allowlist::DialError;
use super::dialer::{CONNECT_TIME_MAX, Dialer, reserve};
use super::outcome::{Outcome, Reply};
use super::pace::probe_delay;
use super::target::Target;
use super::task::{Problem, Task};
use crate::clock;
use crate::net::acceptor::{Serve as _, Work};
use crate::net::descriptors::{Descriptor, Purpose};
use crate::net::door::Door;
use crate::net::options::NativeOptions;
use crate::net::socket::Stream;
use courant::push::{PushDefinition, PushState};
use socket2::{SockRef, Socket};
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// A connection that lasts this long has outlived the handshake timeout, and resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(15);

/// Ends a connection when dropped, even if the session's outbox still refers to its socket.
struct Closer(Socket);

impl Drop for Closer {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

/// Connects to the consumer once. The second descriptor is for the [`Closer`].
pub(super) async fn dial(
    dialer: &Dialer,
    target: &Target,
    push: &PushDefinition,
) -> Result<(TcpStream, SocketAddr, [Descriptor; 2]), DialError> {
    let count = || reserve(Purpose::DialBack, &push.namespace);
    let counted = [count()?, count()?];
    let deadline = clock::ahead(push.timeout.min(CONNECT_TIME_MAX));
    dialer.connect(target, deadline).await.map(|(stream, address)| (stream, address, counted))
}

/// Dials again and again, until the task is stopped.
pub(super) async fn run(mut task: Task) {
    let mut failures = 0_u32;
    while let Some(target) = task.ready().await {
        let (plan, start) = (task.plan.clone(), clock::now());
        let dialed = tokio::select! {
            dialed = dial(&plan.settings.dialer, &target, &plan.push) => dialed,
            () = task.sleep(Duration::MAX) => continue,
        };
        let reply = match &dialed {
            Ok(_) => Reply::without_status(Outcome::Delivered, String::new()),
            Err(error) => error.clone().into(),
        };
        let response = reply.into_response(task.broker.wall_clock_ms(), clock::since(start));
        task.reporter.status.record(response);
        match dialed {
            Ok((stream, address, _counted)) => serve(&mut task, &target, stream, address).await,
            Err(error) => task.reporter.problem(error.into()),
        }
        if task.plan.is_like(&plan) {
            failures =
                if clock::since(start) > STABLE_AFTER { 1 } else { failures.saturating_add(1) };
            task.sleep(probe_delay(failures)).await;
        }
        if !task.plan.is_like(&plan) {
            failures = 0;
        }
    }
}

/// Serves a connection until it ends, or is no longer wanted or permitted.
async fn serve(task: &mut Task, target: &Target, stream: TcpStream, address: SocketAddr) {
    let url = task.plan.push.url.clone();
    let (mut work, _closer) = match adopt(task, stream, address) {
        Ok(adopted) => adopted,
        Err(error) => {
            let text = format!("cannot serve the connection to {target}: {error}");
            return task.reporter.problem(Problem(PushState::Unreachable, text));
        }
    };
    task.reporter.active();
    loop {
        tokio::select! {
            () = &mut work => break,
            () = task.changed() => {}
        }
        let is_allowed = task.plan.settings.dialer.allow.judge(target, address.ip()).is_ok();
        if !is_allowed || !task.is_wanted() || task.plan.push.url != url || task.check().is_err() {
            // Dropping the session requeues its messages without counting a failed attempt.
            return drop(work);
        }
    }
    let text = format!(
        "the connection to {target} ended, and the broker is dialing again. If this repeats, \
         check the consumer's credentials"
    );
    task.reporter.problem(Problem(PushState::Unreachable, text));
}

/// Passes a socket to the native adapter.
fn adopt(task: &Task, stream: TcpStream, address: SocketAddr) -> io::Result<(Work, Closer)> {
    // Nothing listens here. The login decides whether the dialed address may be anonymous.
    let unbound = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let options = NativeOptions { address: unbound, ..(*task.plan.settings.native).clone() };
    let door = Arc::new(Door::new(task.broker.clone(), &options)?);
    let counted = door.port().admit(address.ip()).map_err(|it| io::Error::other(it.summary()))?;
    let closer = Closer(SockRef::from(&stream).try_clone()?);
    Ok((door.serve(Stream::Tcp(stream), address.ip(), counted), closer))
}
