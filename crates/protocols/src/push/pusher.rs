//! Keeps one task per push subscription, and serves the broker's requests to check and test one.

use super::allowlist::{Allowlist, DialError};
use super::dialer::{Dialer, reserve};
use super::endpoint::Endpoint;
use super::outcome::{Outcome, Reply};
use super::request::Content;
use super::target::Target;
use super::task::{Plan, Settings, Task};
use super::{dial_back, webhook};
use crate::clock;
use crate::net::descriptors::Purpose;
use crate::net::options::NativeOptions;
use crate::net::tls::Certificate;
use crate::net::trust::Trust;
use courant::Broker;
use courant::push::{PushDefinition, PushResponse, PushSender, SenderFuture};
use courant::tasks;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

/// The pause per subscription after a change. Every change wakes every task, so a burst of changes
/// is applied in batches.
const PAUSE_PER_PUSH: Duration = Duration::from_micros(100);
/// The longest time that a check or a test waits for the addresses of the listeners.
const LISTENING_WAIT_MAX: Duration = Duration::from_secs(5);

/// The options of a [`Pusher`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PushOptions {
    /// The targets that subscriptions may connect to.
    pub allow: Allowlist,
    /// A PEM file with CAs that are trusted for HTTPS, in addition to those of the system.
    pub ca_file: Option<PathBuf>,
    /// The addresses of the broker's listeners, which are never dialed.
    pub own_addresses: Vec<SocketAddr>,
    /// The timeouts and TLS settings of dial-back connections. Its address is ignored.
    pub native: NativeOptions,
}

impl PushOptions {
    /// Returns the default options with this allowlist.
    pub fn new(allow: Allowlist) -> Self {
        Self { allow, ca_file: None, own_addresses: Vec::new(), native: NativeOptions::default() }
    }

    /// Checks that [`Pusher::start`] can use `ca_file`.
    pub fn check(&self) -> io::Result<()> {
        Trust::load(self.ca_file.as_deref(), "push.ca_file").map(drop)
    }
}

/// Runs the push subscriptions of a broker. Dropping it cancels their requests.
#[derive(derive_more::Debug)]
#[debug("Pusher {{ .. }}")]
pub struct Pusher {
    shared: Arc<Shared>,
    stop: oneshot::Sender<Duration>,
    supervisor: JoinHandle<()>,
}

impl Pusher {
    /// Starts all stored subscriptions on the current tokio runtime, and follows their changes.
    ///
    /// # Errors
    /// Fails if the CA file cannot be read or contains no valid certificate.
    pub fn start(broker: &Broker, options: PushOptions) -> io::Result<Self> {
        let pusher = Self::prepare(broker, options)?;
        pusher.begin(&[]);
        Ok(pusher)
    }

    /// Registers with the broker, but connects to nothing until [`Self::begin`]. Call this before
    /// the listeners open, so that no client can set a URL without the check of the allowlist.
    ///
    /// # Errors
    /// Fails like [`Self::start`].
    pub fn prepare(broker: &Broker, options: PushOptions) -> io::Result<Self> {
        let PushOptions { allow, ca_file, own_addresses, native } = options;
        let trust = Arc::new(Trust::load(ca_file.as_deref(), "push.ca_file")?);
        let dialer = Arc::new(Dialer { allow, own: own_addresses, trust });
        let settings = watch::Sender::new(Settings { dialer, native: Arc::new(native) });
        let has_begun = watch::Sender::new(false);
        let shared = Arc::new(Shared { broker: broker.clone(), settings, has_begun });
        broker.set_push_sender(&(Arc::clone(&shared) as Arc<dyn PushSender>));
        let (stop, stopped) = oneshot::channel();
        let supervisor = tasks::spawn(supervise(Arc::clone(&shared), stopped));
        Ok(Self { shared, stop, supervisor })
    }

    /// Starts the subscriptions after [`Self::prepare`]. `own_addresses` are added to those of the
    /// options.
    pub fn begin(&self, own_addresses: &[SocketAddr]) {
        self.shared.settings.send_modify(|settings| {
            Arc::make_mut(&mut settings.dialer).own.extend_from_slice(own_addresses);
        });
        self.shared.has_begun.send_replace(true);
    }

    /// Returns the part that checks and tests URLs. The broker uses it for as long as it exists,
    /// even after [`Self::stop`], so keep it until the listeners have closed.
    pub fn sender(&self) -> Arc<dyn PushSender> {
        Arc::clone(&self.shared) as Arc<dyn PushSender>
    }

    /// Replaces the allowlist. No request starts on a connection that the new list would not
    /// permit, and dial-back connections that it does not permit are closed.
    pub fn set_allowlist(&self, allow: Allowlist) {
        self.shared.settings.send_if_modified(|settings| {
            let is_new = settings.dialer.allow != allow;
            if is_new {
                Arc::make_mut(&mut settings.dialer).allow = allow;
            }
            is_new
        });
    }

    /// Replaces the TLS settings for new dial-back connections, as [`crate::Listening::set_tls`]
    /// does for a listener.
    pub fn set_tls(&self, certificate: Option<Certificate>, is_required: bool) {
        self.shared.settings.send_modify(|settings| {
            let native = Arc::make_mut(&mut settings.native);
            (native.certificate, native.tls_required) = (certificate, is_required);
        });
    }

    /// Starts no more requests, and waits at most `grace` for the running ones. The messages of the
    /// others are requeued without a failed attempt. Dial-back connections are closed at once.
    pub async fn stop(self, grace: Duration) {
        let _ = self.stop.send(grace);
        let _ = self.supervisor.await;
    }
}

struct Shared {
    broker: Broker,
    settings: watch::Sender<Settings>,
    /// Whether `settings` has the addresses of the listeners.
    has_begun: watch::Sender<bool>,
}

impl Shared {
    async fn begun(&self) {
        let _ = self.has_begun.subscribe().wait_for(|has_begun| *has_begun).await;
    }

    async fn dialer(&self) -> Result<Arc<Dialer>, String> {
        let begun = tokio::time::timeout(LISTENING_WAIT_MAX, self.begun()).await;
        begun.map_err(|_| "the broker is still opening its listeners. Try again")?;
        Ok(Arc::clone(&self.settings.borrow().dialer))
    }
}

impl PushSender for Shared {
    fn check<'a>(&'a self, url: &'a str) -> SenderFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let target = Target::parse(url).map_err(|denied| denied.0)?;
            self.dialer().await?.check(&target).await.map_err(|denied| denied.0)
        })
    }

    fn test<'a>(
        &'a self,
        push: &'a PushDefinition,
    ) -> SenderFuture<'a, Result<PushResponse, String>> {
        Box::pin(async move {
            let target = Target::parse(&push.url).map_err(|denied| denied.0)?;
            let (dialer, start) = (self.dialer().await?, clock::now());
            let reply = if push.is_dial_back() {
                let dialed = dial_back::dial(&dialer, &target, push).await;
                let connected = |_| Reply::without_status(Outcome::Delivered, String::new());
                dialed.map_or_else(Reply::from, connected)
            } else {
                let endpoint = Endpoint::new(push, &target, &dialer).for_tests();
                let now_ms = self.broker.wall_clock_ms();
                let number = getrandom::u64().unwrap_or(now_ms);
                match reserve(Purpose::Webhook, &push.namespace) {
                    Ok(_counted) => {
                        endpoint.post(None, Content::test(number), false, now_ms).await.0
                    }
                    Err(error) => error.into(),
                }
            };
            match reply.outcome {
                Outcome::NotConnected(DialError::Denied(denied)) => Err(denied.0),
                _ => Ok(reply.into_response(self.broker.wall_clock_ms(), clock::since(start))),
            }
        })
    }
}

/// Starts, updates and stops the tasks until `stop` fires or is dropped.
async fn supervise(shared: Arc<Shared>, mut stop: oneshot::Receiver<Duration>) {
    tokio::select! {
        _ = &mut stop => return,
        () = shared.begun() => {}
    }
    let (mut changes, mut settings) = (shared.broker.push_changes(), shared.settings.subscribe());
    let (mut plans, mut tasks) = (HashMap::<String, watch::Sender<Plan>>::new(), JoinSet::new());
    let grace = loop {
        let current = settings.borrow_and_update().clone();
        let mut previous = std::mem::take(&mut plans);
        for push in shared.broker.push_definitions() {
            let (id, plan) = (push.id.clone(), Plan { push, settings: current.clone() });
            // Only a panic ends a task whose sender exists.
            let sender = if let Some(sender) = previous.remove(&id).filter(|it| !it.is_closed()) {
                sender.send_replace(plan);
                sender
            } else {
                spawn(&shared.broker, plan, &mut tasks)
            };
            plans.insert(id, sender);
        }
        drop(previous);
        let pause = PAUSE_PER_PUSH * u32::try_from(plans.len()).unwrap_or(u32::MAX);
        let next = async {
            tokio::time::sleep(pause).await;
            tokio::select! {
                Ok(()) = changes.changed() => {}
                _ = settings.changed() => {}
                Some(ended) = tasks.join_next() => if ended.is_err() {
                    tokio::time::sleep(super::task::RETRY_EVERY).await;
                },
            }
        };
        tokio::select! {
            grace = &mut stop => break grace.unwrap_or_default(),
            () = next => {}
        }
    };
    drop(plans);
    let _ = tokio::time::timeout(grace, async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

/// Starts the task of a subscription, which runs until the returned sender is dropped.
fn spawn(broker: &Broker, plan: Plan, tasks: &mut JoinSet<()>) -> watch::Sender<Plan> {
    let is_dial_back = plan.push.is_dial_back();
    let (sender, plans) = watch::channel(plan);
    let task = Task::new(broker.clone(), plans);
    if is_dial_back {
        tasks.spawn(dial_back::run(task));
    } else {
        tasks.spawn(webhook::run(task));
    }
    sender
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_check_waits_for_the_addresses_of_the_listeners_and_outlives_the_pusher() {
        let data = tempfile::tempdir().unwrap();
        let broker = Broker::open(data.path(), courant::Options::default()).await.unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();
        let allow = Allowlist::parse(&[own.to_string()]).unwrap();
        let pusher = Pusher::prepare(&broker, PushOptions::new(allow)).unwrap();
        let (sender, url) = (pusher.sender(), format!("tcp://{own}"));
        let mut check = sender.check(&url);
        assert_eq!((&mut check).now_or_never(), None);
        pusher.begin(&[own]);
        assert!(check.await.unwrap_err().contains("own ports"));
        pusher.stop(Duration::ZERO).await;
        assert!(sender.check(&url).await.is_err());
    }
}
