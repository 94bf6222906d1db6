//! Serves the requests that `courant backup` leaves as files in the data directory.
//!
//! A job that passes between two shards is acked on one after its output is committed on the other.
//! If their backups were from different moments, both could lack it. The node therefore pauses the
//! commits of all its shards while the backup opens their files.

use super::core::Core;
use super::member::Member;
use super::{members, status};
use crate::clock;
use crate::files::Paths;
use crate::net::messages::{Method, Number};
use crate::net::server::Responses;
use courant::tasks::blocking;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;

const POLL: Duration = Duration::from_millis(5);
/// The longest pause of a shard's commits.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Returns the number of entries that contain all confirmed messages. Only the leader knows that.
pub(super) fn confirmed(member: &Member) -> Result<u64, Status> {
    member.is_serving().then(|| member.machine.applied()).ok_or_else(members::not_leader)
}

/// Catches up with the leader and syncs. Deleting the request then tells the backup to start.
pub(super) async fn catch_up(core: &Core, member: &Member) -> Option<()> {
    let needed = match status::serving_leader(core, member.shard)? {
        leader if leader == member.id => confirmed(member).ok()?,
        leader => core.client(leader)?.call::<_, Number>(Method::Barrier, ()).await.ok()?.value,
    };
    sync(member, needed).await?;
    let request = member.paths.sync_request();
    blocking(move || fs::remove_file(request).ok()).await
}

/// Waits until a member has this many entries, and syncs them.
async fn sync(member: &Member, count: u64) -> Option<()> {
    while member.machine.applied() < count {
        sleep(POLL).await;
    }
    let replica = member.machine.handle()?;
    blocking(move || replica.sync().ok()).await
}

/// Stops the commits of a leader. The result yields the number of its entries, and ends the pause
/// when it ends or is dropped.
pub(super) async fn pause(member: Arc<Member>) -> Result<Responses<Number>, Status> {
    let paused = Arc::clone(&member.role.proposing).lock_owned().await;
    let count = Number { value: confirmed(&member)? };
    let end = stream::once(async move {
        sleep(PAUSE_MAX).await;
        drop(paused);
        Err(Status::deadline_exceeded("the pause is over"))
    });
    Ok(stream::iter([Ok(count)]).chain(end).boxed())
}

/// Pauses the leader of a member, and syncs its entries. Returns their number and the pause.
async fn pause_leader(core: &Core, member: Arc<Member>) -> Option<(u64, Responses<Number>)> {
    let mut responses = match status::serving_leader(core, member.shard)? {
        leader if leader == member.id => pause(Arc::clone(&member)).await.ok()?,
        leader => {
            let requests = stream::iter([()]).boxed();
            core.client(leader)?.stream(Method::Pause, requests).await.ok()?.boxed()
        }
    };
    let count = responses.next().await?.ok()?.value;
    sync(&member, count).await.map(|()| (count, responses))
}

async fn exists(path: &Path) -> bool {
    let path = path.to_owned();
    blocking(move || path.exists()).await
}

/// Pauses all shards of this node if a backup has asked for that. Renaming the request tells the
/// backup to start, and whichever side removes that file ends the pause.
pub(super) async fn pause_if_requested(core: &Core, paths: &Paths) {
    let (request, paused) = (paths.pause_request(), paths.paused());
    if !exists(&request).await {
        return;
    }
    let members: Vec<_> = core.members().filter(|it| it.is_voter()).collect();
    let all: Vec<_> = members.iter().map(|it| pause_leader(core, Arc::clone(it))).collect();
    let start = clock::now();
    let pauses = timeout(PAUSE_MAX / 2, join_all(all)).await.ok();
    if let Some(pauses) = pauses.and_then(|all| all.into_iter().collect::<Option<Vec<_>>>()) {
        let (counts, pauses): (Vec<_>, Vec<_>) = pauses.into_iter().unzip();
        let (from, to) = (request.clone(), paused.clone());
        drop(blocking(move || fs::rename(from, to)).await);
        // A new leader would not be paused.
        let is_still = || members.iter().map(|it| it.machine.applied()).eq(counts.iter().copied());
        while start.elapsed() < PAUSE_MAX && is_still() && exists(&paused).await {
            sleep(POLL).await;
        }
        // The backup must not take the file for a sign that the pause has lasted.
        let path = paused.clone();
        drop(blocking(move || fs::remove_file(path)).await);
        drop(pauses);
    }
    blocking(move || drop(fs::remove_file(request))).await;
}
