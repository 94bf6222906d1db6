//! Forwards the bytes of native, AMQP and MQTT connections to a leader.
//!
//! A node uses this if `cluster.keep_connections` is off, or until it knows that all members can
//! store homes. `StreamListener::route` makes that choice. A leader change closes these
//! connections.

use crate::net::acceptor::{Port, Serve};
use crate::net::linger;
use crate::net::log::{End, Stranger};
use crate::net::pipe::Pipe;
use crate::net::read_buffer::poll_take;
use crate::net::relay::{Current, HALF_CLOSED_MAX};
use crate::net::socket::{Reader, Stream, Writer};
use crate::refusal::about_source;
use axum::body::Bytes;
use courant::cluster::{Carrier, Origin, Route, Tunnel};
use courant::{Refusal, Refused, tasks};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

/// How long the leader may take to close a connection after the listener has stopped.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The place where a connection is served.
pub(super) enum Way {
    /// An adapter on this node.
    Adapter(Arc<dyn Serve>),
    /// A leader on another node.
    Leader(Tunnel),
}

impl Way {
    /// Finds the place for a route. `current` has the adapters of the shards that this node leads.
    pub(super) fn of(route: Route, current: &Current<dyn Serve>) -> Result<Self, Refused> {
        Ok(match route {
            Route::Remote(tunnel) => Self::Leader(tunnel),
            Route::Local(shard) => Self::Adapter(current.get(shard).ok_or(Refusal::NoLeader)?),
        })
    }
}

/// Serves a connection that another node has forwarded.
pub(super) fn accept(adapter: Arc<dyn Serve>, origin: Origin) -> Tunnel {
    let (source, (pipe, tunnel)) = (origin.source, Pipe::forwarded(origin));
    match adapter.port().sources.admit_forwarded(source.into()) {
        Ok(counted) => {
            let work = adapter.serve(Stream::Pipe(Box::new(pipe)), source, counted);
            tasks::spawn(Carrier::scope(Carrier::current(), work));
        }
        Err(refusal) => {
            adapter.port().log.refused(Stranger { source, user: None, client_id: None }, refusal);
            let _ = pipe.writer.try_write(&adapter.refusal(&about_source(refusal, source.into())));
        }
    }
    tunnel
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
    let reason = tokio::select! {
        () = inbound => Refusal::NoLeader,
        () = outbound => Refusal::NoLeader,
        () = port.stopped_for(STOP_GRACE) => Refusal::Closing,
    };
    drop(responses);
    linger::close(&mut reader, &writer, End::Refused(reason)).await;
}
