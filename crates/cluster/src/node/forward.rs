//! Carries the connections of a follower's clients to the leader, one gRPC stream each.

use super::core::Core;
use super::{members, status};
use crate::net::messages::{Forwarded, Method};
use crate::net::server::Responses;
use bytes::Bytes;
use courant::Refused;
use courant::cluster::{Origin, Route, Tunnel};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use std::time::Duration;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

/// How long a new client waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(25);
/// How long the last responses of a former leader are still passed on.
const GRACE: Duration = Duration::from_millis(500);
/// The chunks that wait in each direction.
const CHUNKS: usize = 4;

/// Finds the leader for a client. Nothing has been sent to a leader if this fails.
pub(super) async fn connect(core: &Core, origin: &Origin) -> Result<Route, Refused> {
    let mut leaders = core.leader.subscribe();
    let search = async {
        while !core.is_serving() {
            let leader = *leaders.borrow_and_update();
            if let Some(leader) = leader.filter(|id| core.member().is_some_and(|it| it.id != *id)) {
                tokio::select! {
                    opened = open(core, leader, origin) => if let Some(tunnel) = opened {
                        return Route::Remote(tunnel);
                    },
                    _ = leaders.changed() => continue,
                }
            }
            let _ = timeout(RETRY, leaders.changed()).await;
        }
        Route::Local
    };
    timeout(LEADER_TIMEOUT, search).await.map_err(|_| status::no_leader(core))
}

async fn open(core: &Core, leader: u64, origin: &Origin) -> Option<Tunnel> {
    let Origin { protocol, source, is_tls, certified } = origin.clone();
    let first =
        Forwarded { data: Bytes::new(), protocol, source: source.to_string(), is_tls, certified };
    let ((requests, outgoing), (incoming, responses)) =
        (mpsc::channel(CHUNKS), mpsc::channel(CHUNKS));
    let outgoing = stream::iter([first]).chain(messages(outgoing)).boxed();
    let stream = core.client(leader)?.stream(Method::Forward, outgoing).await.ok()?;
    let leaders = core.leader.subscribe();
    tokio::spawn(async move {
        tokio::select! {
            () = pass_on(stream, incoming) => {}
            () = replaced(leaders, leader) => {}
        }
    });
    Some(Tunnel { requests, responses })
}

/// Waits until a node has not been the leader for a while. It may be frozen, and close nothing.
async fn replaced(mut leaders: watch::Receiver<Option<u64>>, leader: u64) {
    loop {
        drop(leaders.wait_for(|now| *now != Some(leader)).await);
        sleep(GRACE).await;
        if *leaders.borrow() != Some(leader) {
            return;
        }
    }
}

fn messages(mut chunks: Receiver<Bytes>) -> BoxStream<'static, Forwarded> {
    let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
    chunks.map(|data| Forwarded { data, ..Forwarded::default() }).boxed()
}

/// Passes the bytes of a stream on until either side closes.
async fn pass_on(mut stream: Streaming<Forwarded>, chunks: Sender<Bytes>) {
    let pass = async {
        while let Ok(Some(message)) = stream.message().await
            && chunks.send(message.data).await.is_ok()
        {}
    };
    tokio::select! {
        biased;
        () = pass => {}
        () = chunks.closed() => {}
    }
}

/// Serves a client of another node.
pub(super) async fn accept(
    core: &Core,
    mut requests: Streaming<Forwarded>,
) -> Result<Responses<Forwarded>, Status> {
    let invalid = || Status::invalid_argument("the stream does not describe a client");
    let Forwarded { protocol, source, is_tls, certified, .. } =
        requests.message().await?.ok_or_else(invalid)?;
    let origin =
        Origin { protocol, source: source.parse().map_err(|_| invalid())?, is_tls, certified };
    // A new leader needs a moment to start its broker.
    let (mut serving, mut leading) = (core.serving.subscribe(), core.leading.subscribe());
    tokio::select! {
        biased;
        () = async { drop(serving.wait_for(|it| *it).await) } => {}
        () = async { drop(leading.wait_for(Option::is_none).await) } => {}
    }
    let tunnel = core.frontend.get().and_then(|frontend| frontend.accept(origin));
    let tunnel = tunnel.ok_or_else(members::not_leader)?;
    tokio::spawn(pass_on(requests, tunnel.requests));
    Ok(messages(tunnel.responses).map(Ok).boxed())
}
