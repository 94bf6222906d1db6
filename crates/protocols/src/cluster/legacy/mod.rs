//! Forwards the bytes of native, AMQP and MQTT connections to a leader, as release 0.3.0 does.
//!
//! A node uses this while any member runs that release, or if `cluster.keep_connections` is off.
//! [`StreamListener::route`] makes that choice. A leader change closes these connections.

use super::{Listeners, StreamListener, Way, lock};
use crate::net::acceptor::Port;
use crate::net::linger;
use crate::net::log::{End, Stranger};
use crate::net::pipe::Pipe;
use crate::net::read_buffer::poll_take;
use crate::net::relay::HALF_CLOSED_MAX;
use crate::net::socket::{Reader, Stream, Writer};
use crate::refusal::about_source;
use axum::body::Bytes;
use courant::cluster::{Carrier, Origin, Route, Tunnel};
use courant::{Refusal, Refused};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

/// How long the leader may take to close a connection after the listener has stopped.
const STOP_GRACE: Duration = Duration::from_secs(1);

impl Listeners {
    /// Serves a connection that another node has forwarded.
    pub(super) fn accept_forwarded(&self, shard: u16, origin: Origin) -> Option<Tunnel> {
        let is_it = |(it, _): &&(Arc<StreamListener>, u16)| it.protocol.name() == origin.protocol;
        let adapter = lock(&self.streams).iter().find(is_it)?.0.current.get(shard)?;
        let (source, (pipe, tunnel)) = (origin.source, Pipe::forwarded(origin));
        match adapter.port().sources.admit_forwarded(source.into()) {
            Ok(counted) => {
                let work = adapter.serve(Stream::Pipe(Box::new(pipe)), source, counted);
                crate::task::spawn(Carrier::scope(Carrier::current(), work));
            }
            Err(refusal) => {
                adapter
                    .port()
                    .log
                    .refused(Stranger { source, user: None, client_id: None }, refusal);
                let _ =
                    pipe.writer.try_write(&adapter.refusal(&about_source(refusal, source.into())));
            }
        }
        Some(tunnel)
    }
}

impl StreamListener {
    /// Finds a leader that serves a connection as its own.
    pub(super) async fn find_leader(&self, origin: &Origin) -> Result<Way, Refused> {
        match self.cluster.connect(self.protocol.fixed_shard(), origin).await? {
            Route::Remote(tunnel) => Ok(Way::Leader(tunnel)),
            Route::Local(shard) => {
                self.current.get(shard).map(Way::Adapter).ok_or_else(|| Refusal::NoLeader.into())
            }
        }
    }
}

/// Relays a client's connection until the leader closes it or the listener stops.
pub(super) async fn relay(mut reader: Reader, writer: Writer, tunnel: Tunnel, port: &Port) {
    let Tunnel { requests, mut responses } = tunnel;
    let inbound = async {
        let copy = |input: &[u8]| (input.len(), Bytes::copy_from_slice(input));
        let pass = async {
            while let Some((_, bytes)) =
                poll_fn(|it| poll_take(&mut reader, it, &mut Vec::new(), copy)).await
                && requests.send(bytes).await.is_ok()
            {}
        };
        tokio::select! {
            biased;
            () = pass => {}
            () = requests.closed() => {}
        }
        drop(requests);
        tokio::time::sleep(HALF_CLOSED_MAX).await;
    };
    let outbound = async {
        while let Some(bytes) = responses.recv().await {
            writer.send(&bytes).await;
        }
    };
    let stopped = async {
        port.stopped().await;
        tokio::time::sleep(STOP_GRACE).await;
    };
    let reason = tokio::select! {
        () = inbound => Refusal::NoLeader,
        () = outbound => Refusal::NoLeader,
        () = stopped => Refusal::Closing,
    };
    drop(responses);
    linger::close(&mut reader, &writer, End::Refused(reason)).await;
}
