//! Copies data from other nodes: all of it for a new or corrupt node, or a single message.

use super::core::Core;
use super::member::{Health, Member};
use crate::error::ClusterError;
use crate::files::copy::Incoming;
use crate::net::channel::Client;
use crate::net::messages::{Method, Number, Piece};
use crate::net::server::Responses;
use courant::cluster::{Missing, Peers};
use courant::tasks::{self, blocking};
use futures_util::{StreamExt as _, stream};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

const POLL: Duration = Duration::from_millis(250);
/// The pause after a copy has failed.
const RETRY: Duration = Duration::from_secs(1);
/// How long the source of a copy may take to apply the entries that the copy must contain.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one node may take to return a message.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces a member's data whenever it is corrupt.
pub(super) async fn run(core: &Core, member: &Member) -> Result<(), ClusterError> {
    let (shard, mut attempts) = (core.label(member.shard), 0);
    loop {
        sleep(2 * POLL).await;
        if !member.is_corrupt() || member.is_serving() {
            continue;
        }
        let mut sources = member.voters();
        sources.retain(|id| core.peers.member(*id).is_some_and(|it| !it.is_repairing));
        attempts += 1;
        let source = sources.get(attempts % sources.len().max(1));
        let Some(client) = source.and_then(|id| core.client(*id)) else { continue };
        let _copying = member.machine.copying.lock().await;
        let covered = member.machine.applied();
        match download(core, member, &client, covered).await {
            Ok(copy) => {
                let (_term, machine) = (member.role.term.lock().await, Arc::clone(&member.machine));
                blocking(move || machine.repair(copy, covered)).await?;
                core.counts.repairs.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(shard, "replaced the corrupt data with a copy from another node");
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// Receives a copy that has at least `covered` entries. The caller holds the `copying` lock.
pub(super) async fn download(
    core: &Core,
    member: &Member,
    source: &Client,
    covered: u64,
) -> io::Result<Incoming> {
    let shard = core.label(member.shard);
    let receive = async {
        let failed = |status: Status| io::Error::other(status.message().to_owned());
        let request = stream::iter([Number { value: covered }]).boxed();
        let mut pieces =
            source.stream::<_, Piece>(Method::Snapshot, request).await.map_err(failed)?;
        let paths = member.paths.clone();
        let (mut copy, mut bytes) = (blocking(move || Incoming::begin(&paths)).await?, 0);
        tracing::info!(shard, "receiving a copy of the data from another node");
        while let Some(Piece { file, data }) = pieces.message().await.map_err(failed)? {
            bytes += data.len();
            copy = blocking(move || copy.write(&file, &data).map(|()| copy)).await?;
        }
        tracing::info!(shard, bytes, "received a copy of the data");
        blocking(move || copy.finish().map(|()| copy)).await
    };
    let received: io::Result<Incoming> = receive.await;
    received.inspect_err(|error| {
        tracing::warn!(shard, %error, "cannot copy the data from another node");
    })
}

/// Streams a copy of this node's data that has at least `covered` entries.
pub(super) async fn upload(member: &Member, covered: u64) -> Result<Responses<Piece>, Status> {
    let caught_up = async {
        while member.machine.applied() < covered {
            sleep(POLL / 10).await;
        }
    };
    timeout(CATCH_UP_TIMEOUT, caught_up).await.map_err(|_| Status::unavailable("it is behind"))?;
    let replica =
        member.machine.handle().ok_or_else(|| Status::unavailable("it has no intact data"))?;
    let (sender, mut pieces) = tokio::sync::mpsc::channel(2);
    tokio::task::spawn_blocking(move || {
        let sent = replica.export(&mut |file, data| {
            let piece = Piece { file: file.to_owned(), data: data.into() };
            sender.blocking_send(Ok(piece)).map_err(|_| io::ErrorKind::BrokenPipe.into())
        });
        if let Err(error) = sent {
            let _ = sender.blocking_send(Err(Status::unavailable(error.to_string())));
        }
    });
    Ok(stream::poll_fn(move |context| pieces.poll_recv(context)).boxed())
}

/// Reads this node's copy of a body for another node.
pub(super) async fn serve_body(member: &Member, seq: u64) -> Result<Piece, Status> {
    let replica = member.machine.handle();
    match blocking(move || replica.ok_or(Missing::ForNow)?.read_body(seq)).await {
        Ok(body) => Ok(Piece { file: String::new(), data: body.into() }),
        Err(Missing::Everywhere) => Err(Status::data_loss("it has no intact copy")),
        Err(Missing::ForNow) => Err(Status::unavailable("it is behind")),
    }
}

/// Asks the other voters for a body.
async fn fetch_body(core: &Core, shard: u16, seq: u64) -> Result<Vec<u8>, Missing> {
    let (member, mut missing) = (core.member(shard).ok_or(Missing::ForNow)?, Missing::Everywhere);
    for id in member.voters().into_iter().filter(|id| *id != member.id) {
        let Some(client) = core.peers.member(id).and_then(|_| core.client(id)) else {
            missing = Missing::ForNow;
            continue;
        };
        match timeout(READ_TIMEOUT, client.call(Method::ReadBody, Number { value: seq })).await {
            Ok(Ok(Piece { data, .. })) => return Ok(data.into()),
            Ok(Err(status)) if status.code() == Code::DataLoss => {}
            _ => missing = Missing::ForNow,
        }
    }
    Err(missing)
}

/// The rest of the cluster, as a replica sees it.
pub(super) struct Others {
    core: Weak<Core>,
    shard: u16,
    shards: u16,
    health: Arc<Health>,
}

impl Others {
    pub(super) fn of(core: &Arc<Core>, shard: u16, health: Arc<Health>) -> Arc<dyn Peers> {
        Arc::new(Self { core: Arc::downgrade(core), shard, shards: core.shards().end, health })
    }
}

impl Peers for Others {
    fn read_body(&self, seq: u64) -> Result<Vec<u8>, Missing> {
        let (core, shard) = (self.core.upgrade().ok_or(Missing::ForNow)?, self.shard);
        let (runtime, (sender, result)) = (core.runtimes.raft.clone(), mpsc::sync_channel(1));
        tasks::spawn_on(&runtime, async move { sender.send(fetch_body(&core, shard, seq).await) });
        result.recv().unwrap_or(Err(Missing::ForNow))
    }

    fn note_repair(&self) {
        if let Some(core) = self.core.upgrade() {
            core.counts.repairs.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn report_corruption(&self, cause: &str) {
        let Some(core) = self.core.upgrade() else { return };
        if self.health.report_corruption(core.member(self.shard).map_or(0, |it| it.installs())) {
            let shard = core.label(self.shard);
            tracing::error!(shard, cause, "found corrupt data; fetching a copy from another node");
        }
    }

    fn is_disk_low(&self) -> bool {
        self.health.is_disk_low.load(Ordering::Relaxed)
            || self.health.is_majority_low.load(Ordering::Relaxed)
    }

    fn has_lease(&self) -> bool {
        let Some(core) = self.core.upgrade() else { return false };
        core.member(self.shard).is_some_and(|it| super::timers::has_lease(&core, &it))
    }

    fn problems(&self) -> Vec<String> {
        self.core.upgrade().map_or_default(|core| super::status::report(&core).problems)
    }

    fn shards(&self) -> u16 {
        self.shards
    }

    fn check_format(&self, format: u32) -> Result<(), String> {
        let core = self.core.upgrade().ok_or("this node is stopping. Try again")?;
        super::formats::check(&core, format)
    }
}
