//! The work that runs beside a broker: the OpenTelemetry export, push subscriptions and the SQL
//! tasks. In a cluster, they run beside the leader of each shard and end with its term. Only shard
//! 0 runs the outbox relays.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use courant::Broker;
use courant::push::PushSender;
use courant_protocols::Certificate;
use courant_protocols::otlp::{Collector, Exporter, OtlpOptions};
use courant_protocols::push::{PushOptions, Pusher};
use courant_sql::{ConnectOptions, Connection, Url};
use futures_util::future::{OptionFuture, join_all};
use parking_lot::Mutex;

use crate::config::{Fault, Settings};
use crate::sql;

/// The timeout for the final export to the collector.
const EXPORT_TIME_MAX: Duration = Duration::from_secs(2);
/// How long running webhook requests may still take.
const PUSH_GRACE: Duration = Duration::from_secs(1);

/// The destination of OpenTelemetry data, and what is exported.
pub(crate) type Export = (Collector, OtlpOptions);

/// Starts and stops the tasks of each broker, with the current settings.
pub(crate) struct Tasks {
    settings: Settings,
    export: Option<Export>,
    state: Mutex<State>,
}

struct State {
    /// A drill has no pusher.
    is_drill: bool,
    push: PushOptions,
    own_addresses: Vec<SocketAddr>,
    /// The pusher of a standalone broker whose listeners are still opening.
    prepared: Option<Pusher>,
    /// The tasks of each shard that has a broker.
    running: BTreeMap<u16, Running>,
}

/// The tasks of one broker.
struct Running {
    exporter: Option<Exporter>,
    pusher: Option<Pusher>,
    /// Checks the URLs that clients set during the shutdown, after the pusher has stopped.
    _sender: Option<Arc<dyn PushSender>>,
    sql: sql::Tasks,
}

impl Tasks {
    pub(crate) fn new(
        settings: &Settings,
        certificate: Option<Certificate>,
        export: Option<Export>,
    ) -> Result<Self, Fault> {
        let mut push = settings.push()?;
        push.native = settings.native(certificate);
        let (own_addresses, running) = Default::default();
        let state = Mutex::new(State {
            is_drill: settings.is_drill,
            push,
            own_addresses,
            prepared: None,
            running,
        });
        Ok(Self { settings: settings.clone(), export, state })
    }

    /// Sets the addresses that push subscriptions must never connect to.
    pub(crate) fn set_own_addresses(&self, addresses: Vec<SocketAddr>) {
        self.state.lock().own_addresses = addresses;
    }

    /// Makes a broker check the URLs of push subscriptions, for listeners that accept clients
    /// before [`Self::start`].
    pub(crate) fn prepare(&self, broker: &Broker) {
        let mut state = self.state.lock();
        state.prepared = state.prepare_pusher(broker);
    }

    pub(crate) fn start(&self, shard: u16, broker: &Broker) {
        let (settings, mut state) = (&self.settings, self.state.lock());
        let pusher = state.prepared.take().or_else(|| state.prepare_pusher(broker));
        if let Some(pusher) = &pusher {
            pusher.begin(&state.own_addresses);
        }
        let (url, migrate) = (settings.storage_url(), settings.storage_migrate);
        let outboxes = if shard == 0 { &settings.outboxes[..] } else { &[] };
        let running = Running {
            exporter: self.export.as_ref().map(|(to, it)| Exporter::start(broker, to, it)),
            _sender: pusher.as_ref().map(Pusher::sender),
            pusher,
            sql: sql::Tasks::start(broker, outboxes, url, migrate),
        };
        state.running.insert(shard, running);
    }

    /// Succeeds if there are outboxes, and all of their tables can be read on a writable server.
    pub(crate) async fn probe_outboxes(&self) -> anyhow::Result<()> {
        anyhow::ensure!(!self.settings.outboxes.is_empty(), "the node has no outboxes");
        for outbox in &self.settings.outboxes {
            let (url, mut options) = (Url::parse(&outbox.url)?, ConnectOptions::default());
            options.create = false;
            let query =
                format!("SELECT id FROM {} WHERE 1 = 0", url.dialect().quote(&outbox.table)?);
            let mut db = Connection::connect_with(&url, options).await?;
            let read = db.script(&query).await.and(db.check_writable().await);
            db.close().await;
            read?;
        }
        Ok(())
    }

    /// Applies reloaded settings, which have been validated.
    pub(crate) fn set_settings(&self, settings: &Settings) {
        let (Ok(PushOptions { allow, .. }), mut state) = (settings.push(), self.state.lock())
        else {
            return;
        };
        state.pushers().for_each(|pusher| pusher.set_allowlist(allow.clone()));
        state.push.allow = allow;
    }

    /// Applies a reloaded certificate to dial-back connections.
    pub(crate) fn set_tls(&self, certificate: Option<&Certificate>, is_required: bool) {
        let mut state = self.state.lock();
        state.pushers().for_each(|pusher| pusher.set_tls(certificate.cloned(), is_required));
        state.push.native.certificate = certificate.cloned();
        state.push.native.tls_required = is_required;
    }

    /// Stops the push subscriptions, so that none dials a consumer whose session is being closed.
    pub(crate) fn stop_pushes(&self) -> impl Future<Output = ()> + use<> {
        let mut state = self.state.lock();
        let pushers: Vec<_> =
            state.running.values_mut().filter_map(|it| it.pusher.take()).collect();
        async move {
            join_all(pushers.into_iter().map(|pusher| pusher.stop(PUSH_GRACE))).await;
        }
    }

    /// Stops the tasks that use a shard's broker, and then runs `close` beside the final export.
    pub(crate) fn stop<F: Future>(
        &self,
        shard: u16,
        close: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let running = self.state.lock().running.remove(&shard);
        async move {
            let Some(Running { exporter, pusher, sql, .. }) = running else {
                return close.await;
            };
            let pushes = OptionFuture::from(pusher.map(|it| it.stop(PUSH_GRACE)));
            tokio::join!(pushes, sql.stop());
            let export = OptionFuture::from(exporter.map(|it| it.stop(EXPORT_TIME_MAX)));
            tokio::join!(close, export).0
        }
    }
}

impl State {
    fn prepare_pusher(&self, broker: &Broker) -> Option<Pusher> {
        if self.is_drill {
            broker.report_drill();
            return None;
        }
        // The file was valid at startup, but a node may become the leader much later.
        let prepared = Pusher::prepare(broker, self.push.clone()).or_else(|error| {
            tracing::error!(
                %error,
                "webhooks trust only the system's CAs. Fix push.ca_file, and restart the broker"
            );
            let mut options = self.push.clone();
            options.ca_file = None;
            Pusher::prepare(broker, options)
        });
        prepared.ok()
    }

    fn pushers(&self) -> impl Iterator<Item = &Pusher> {
        self.running.values().filter_map(|running| running.pusher.as_ref())
    }
}
