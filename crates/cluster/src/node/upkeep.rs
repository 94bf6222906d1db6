//! Keeps the Raft log short, and notices the requests of a backup.

use super::core::Core;
use super::member::Member;
use super::{backups, fitness};
use crate::clock;
use crate::error::ClusterError;
use courant::tasks::blocking;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PASS: Duration = Duration::from_millis(500);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The entries that are kept even if all members have them. The shards share all of these limits.
const KEEP_BYTES_MIN: u64 = 8 << 20;
/// The entries that are kept for an offline member. If it needs more, it gets a full copy.
const KEEP_BYTES: u64 = 1 << 30;
/// The entries that are kept for a member that is online, and may be receiving a full copy.
const KEEP_BYTES_MAX: u64 = 8 << 30;

pub(super) async fn run(core: &Core, member: &Member) -> Result<(), ClusterError> {
    let (mut last_checkpoint, mut others) = (None, member.log.state().others);
    loop {
        let state = member.log.state();
        // The founder cannot add nodes before its first purge.
        let is_new = state.purged.is_none() && state.checkpoint.is_some();
        // Entries wait for the sync of a checkpoint, so a slow disk gets fewer checkpoints. Even an
        // idle node then writes them, to notice when its disk recovers.
        let was_slow = clock::ms(member.log.sync_times().1) >= fitness::SLOW_SYNC_MS;
        let interval = if was_slow { 5 * CHECKPOINT_INTERVAL } else { CHECKPOINT_INTERVAL };
        let is_due = is_new || !clock::is_within(last_checkpoint, interval);
        let is_old = state.checkpoint != Some(member.machine.position()) || state.others != others;
        if is_due && (was_slow || is_old) {
            last_checkpoint = Some(clock::now());
            if member.machine.checkpoint().await.is_some() {
                others = state.others;
            }
        }
        purge(core, member).await?;
        if member.shard == 0 {
            let path = member.paths.diverged();
            let has_any = move || path.read_dir().is_ok_and(|mut all| all.next().is_some());
            core.condition.has_diverged.store(blocking(has_any).await, Ordering::Relaxed);
        }
        let (log, replica) = (member.log.clone(), member.machine.handle());
        let request = member.paths.sync_request();
        let check = move || {
            let failure = log.failure().map(|cause| cause.to_string());
            (failure.or_else(|| replica?.failure()), request.exists())
        };
        match blocking(check).await {
            (Some(cause), _) => {
                return Err(ClusterError::Failed(format!(
                    "cannot write to the data directory: {cause}"
                )));
            }
            (None, true) => drop(timeout(4 * PASS, backups::catch_up(core, member)).await),
            (None, false) => {}
        }
        if member.shard == 0 && core.is_sharded() {
            backups::pause_if_requested(core, &member.paths).await;
        }
        sleep(if is_new { PASS / 10 } else { PASS }).await;
    }
}

/// Removes the entries that the checkpoint covers and that no member is likely to need.
async fn purge(core: &Core, member: &Member) -> Result<(), ClusterError> {
    let (log, state) = (&member.log, member.log.state());
    let covered = state.checkpoint.map_or(0, |checkpoint| checkpoint.count());
    let (snapshot, purged) = member.metrics(|it| (it.snapshot, it.purged));
    let count = if purged.is_none() { covered } else { covered.min(unneeded(core, member)) };
    let trigger = member.raft.trigger();
    if covered > crate::raft::types::count(snapshot.as_ref()) {
        trigger.snapshot().await.map_err(ClusterError::failed)?;
    }
    if count > crate::raft::types::count(purged.as_ref()) {
        trigger.purge_log(count - 1).await.map_err(ClusterError::failed)?;
    }
    if log.has_old_segments()
        && let Err(error) = log.reclaim().await
    {
        tracing::warn!(%error, "cannot reclaim space in the Raft log");
    }
    Ok(())
}

/// Returns the number of entries that need not be kept for other members.
fn unneeded(core: &Core, member: &Member) -> u64 {
    let (log, membership) = (&member.log, member.membership());
    let others = membership.nodes().map(|(id, _)| *id).filter(|id| *id != member.id);
    let applied: Vec<_> = others.map(|id| core.peers.member(id).map(|it| it.applied)).collect();
    let at_all = applied.iter().map(|it| it.unwrap_or(0)).min().unwrap_or(u64::MAX);
    let at_online = applied.iter().flatten().copied().min().unwrap_or(u64::MAX);
    let (total, free) = log.space().map_or((u64::MAX, u64::MAX), |it| (it.total, it.available));
    let shards = u64::from(core.shards().end);
    let keep = KEEP_BYTES.min(total / 16) / shards;
    let least = (KEEP_BYTES_MIN / shards).min(keep / 4);
    let for_offline = if member.is_disk_low() { least } else { keep };
    let for_online = ((free / 2).min(KEEP_BYTES_MAX) / shards).max(keep);
    at_all
        .min(log.excess(least))
        .max(at_online.min(log.excess(for_offline)))
        .max(log.excess(for_online))
}
