//! Moves the dead letters that go to other shards. The due messages of delayed exchanges take the
//! same path.
//!
//! A dead letter stays in its old queue until every other shard has committed its copy. One local
//! record then removes it and adds it to this shard's queues. After a crash it is sent again, and
//! its deduplication key identifies it on the shards that have it already.
//!
//! Each other shard has a lane with at most one call in flight, so the mover never waits for a
//! shard, and each shard receives its messages in order. A full queue pauses only a *group*: the
//! messages with the same source queue and routing key.

use crate::clock::{Stopwatch, WallTime};
use crate::delivery::link::{Hello, Link};
use crate::delivery::partition::Partition;
use crate::jobs::forward::{Forwarding, Moved};
use crate::jobs::sharding::parcel::{
    Arrival, BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, CALL_TIME_MAX, Forwarded, Progress, may_pass,
};
use crate::jobs::waiting::PAUSE;
use crate::message::dead_letter::Death;
use crate::message::destination::name_of;
use crate::platform::threads;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::partition::ShardSet;
use courant_engine::{Cause, Leaving, Name, Plan, QueueId, Refusal};
use foldhash::fast::FixedState;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The time after which an unused link is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// The time for which a shard must be unreachable before this is logged.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// A shard and a namespace.
type LaneKey = (u16, Name);
/// A source queue, and the number of one of its dead letters.
type LetterId = (QueueId, u64);
type Reply = (LaneKey, Vec<LetterId>, Result<Vec<Arrival>, Refusal>);

/// A dead letter on its way. Its body is read again for each shard.
struct Letter {
    leaving: Leaving,
    /// A hash of the destination in the queue's settings.
    target: u64,
    time: WallTime,
    group: u64,
    progress: Progress,
    plan: Option<Arc<Plan>>,
    /// Whether it also goes to a queue of this shard.
    is_local: bool,
}

/// The dead letters for one shard and namespace.
#[derive(smart_default::SmartDefault)]
struct Lane {
    /// The source queue and the group of each dead letter, by its number.
    pending: BTreeMap<u64, (QueueId, u64)>,
    /// The groups that wait for capacity.
    paused: HashSet<u64>,
    #[default(Stopwatch::start())]
    paused_at: Stopwatch,
    /// Whether the last call left dead letters behind. The paused groups then wait until those
    /// have had their turn.
    is_cut: bool,
    link: Option<Link>,
    is_calling: bool,
    /// Whether a dead letter may be ready to be sent.
    has_news: bool,
    #[default(Stopwatch::start())]
    used_at: Stopwatch,
    /// The time of the first of the calls that have failed in a row, and whether that was logged.
    down: Option<(Stopwatch, bool)>,
}

/// The dead letters of this shard that wait for other shards.
pub(crate) struct Crossing {
    partition: Partition,
    /// The dead letters of each source queue by their numbers, which give their order.
    sources: HashMap<QueueId, BTreeMap<u64, Letter>>,
    last_number: u64,
    lanes: HashMap<LaneKey, Lane>,
    /// The source queues that may have a dead letter that all other shards have.
    changed: HashSet<QueueId>,
    /// The source queues that wait for capacity on this shard, and the time of their last attempt.
    blocked: HashMap<QueueId, Stopwatch>,
    /// The tasks that wait for replies. Dropping this value cancels them.
    calls: JoinSet<()>,
    /// Holds at most one reply per lane.
    replies: Arc<Mutex<Vec<Reply>>>,
}

pub(crate) fn hash(value: impl std::hash::Hash) -> u64 {
    FixedState::default().hash_one(value)
}

fn target_of(death: &Death) -> u64 {
    hash(name_of(death.to.publish(b"")))
}

impl Crossing {
    /// Returns `None` if there is no other shard.
    pub(crate) fn of(shard: &Shard) -> Option<Self> {
        Some(Self {
            partition: shard.partition.get()?.clone(),
            sources: HashMap::new(),
            last_number: 0,
            lanes: HashMap::new(),
            changed: HashSet::new(),
            blocked: HashMap::new(),
            calls: JoinSet::new(),
            replies: Arc::default(),
        })
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.sources.is_empty()
    }

    pub(crate) fn letters(&self) -> impl Iterator<Item = &Leaving> {
        self.sources.values().flat_map(BTreeMap::values).map(|it| &it.leaving)
    }

    /// Returns the number of a queue's dead letters that are on their way.
    pub(crate) fn count(&self, queue: QueueId) -> usize {
        self.sources.get(&queue).map_or(0, BTreeMap::len)
    }

    /// Takes over a dead letter, or moves it if that is possible within this shard now.
    pub(crate) fn take(
        &mut self,
        shard: &Shard,
        (leaving, death): (&Leaving, &Death),
        moved: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Result<(), Refusal> {
        let (progress, plan) = Progress::new(shard, leaving, moved, how)?;
        let how = Forwarding { plan: plan.as_ref(), ..how };
        // A local dead letter must not overtake the earlier ones of its queue.
        if progress.left.is_empty() && !self.sources.contains_key(&leaving.queue) {
            return shard.move_dead_letter(leaving, death, moved, how);
        }
        let namespace = shard.lock().engine.queue_name(leaving.queue).map(|it| it.0.clone());
        let namespace = namespace.ok_or(Refusal::NoSuchQueue)?;
        self.last_number += 1;
        let (number, group) = (self.last_number, hash((leaving.queue.0, moved.name)));
        let letter = Letter {
            leaving: leaving.clone(),
            target: target_of(death),
            time: death.time,
            group,
            progress,
            is_local: shard.local_capacity(leaving, moved, how).is_some(),
            plan,
        };
        self.sources.entry(leaving.queue).or_default().insert(number, letter);
        self.enqueue(progress.left, &namespace, (leaving.queue, number), group);
        if progress.left.is_empty() {
            self.changed.insert(leaving.queue);
        }
        Ok(())
    }

    fn enqueue(
        &mut self,
        shards: ShardSet,
        namespace: &Name,
        (queue, number): LetterId,
        group: u64,
    ) {
        for shard in shards.iter() {
            let lane = self.lanes.entry((shard, namespace.clone())).or_default();
            lane.pending.insert(number, (queue, group));
            lane.has_news = true;
        }
    }

    /// Handles the replies that have arrived, and starts the next calls. The dead letters that have
    /// to start over are added to `waiting`.
    pub(crate) fn advance(&mut self, shard: &Shard, waiting: &mut Vec<Leaving>) {
        while self.calls.try_join_next().is_some() {}
        let replies = std::mem::take(&mut *self.replies.lock());
        for reply in replies {
            self.note_reply(reply);
        }
        let mut lanes = std::mem::take(&mut self.lanes);
        for (key, lane) in &mut lanes {
            if lane.is_ready() {
                self.send(shard, (key, lane), waiting);
            }
        }
        lanes.retain(|_, lane| !lane.pending.is_empty() || lane.used_at.passed() < IDLE_TIME_MAX);
        self.lanes = lanes;
        let due = self.blocked.extract_if(|_, since| since.passed() >= PAUSE);
        self.changed.extend(due.map(|(queue, _)| queue));
        for queue in std::mem::take(&mut self.changed) {
            self.finish_source(shard, queue, waiting);
        }
    }

    fn note_reply(&mut self, (key, sent, reply): Reply) {
        let Some(lane) = self.lanes.get_mut(&key) else { return };
        (lane.is_calling, lane.has_news, lane.used_at) = (false, true, Stopwatch::start());
        let arrivals = match reply {
            Ok(arrivals) => arrivals,
            Err(refusal) => return lane.note_failure(key.0, refusal),
        };
        if let Some((_, true)) = lane.down.take() {
            tracing::info!(to_shard = key.0, "dead letters reach the shard again");
        }
        for ((queue, number), (result, _)) in sent.into_iter().zip(arrivals) {
            let letter = self.sources.get_mut(&queue).and_then(|all| all.get_mut(&number));
            let Some(letter) = letter else { continue };
            if result.is_err_and(may_pass) {
                lane.pause(letter.group);
            } else {
                lane.pending.remove(&number);
                letter.progress.finish(key.0, result);
                self.changed.insert(queue);
            }
        }
    }

    /// Sends the oldest dead letters of a lane whose groups are not paused.
    fn send(
        &mut self,
        shard: &Shard,
        (key, lane): (&LaneKey, &mut Lane),
        waiting: &mut Vec<Leaving>,
    ) {
        let (mut batch, mut sent, mut bytes, mut after) = (Vec::new(), Vec::new(), 0, 0);
        (lane.has_news, lane.is_cut) = (false, false);
        while let Some((&number, &(queue, group))) =
            lane.pending.range(after + 1..).find(|(_, (_, group))| !lane.paused.contains(group))
        {
            if batch.len() == BATCH_MESSAGES_MAX || bytes >= BATCH_BYTES_MAX {
                lane.is_cut = true;
                break;
            }
            after = number;
            match self.pack(shard, (queue, number), waiting) {
                Ok(Some(forwarded)) => {
                    bytes += forwarded.parcel.body.len();
                    batch.push(forwarded);
                    sent.push((queue, number));
                }
                Ok(None) => _ = lane.pending.remove(&number),
                Err(_) => lane.pause(group),
            }
        }
        if batch.is_empty() {
            return;
        }
        let open = || Link::open(&self.partition, key.0, &Hello::internal(key.1.as_str()), None);
        let link = lane.link.take().filter(|link| !link.is_broken()).unwrap_or_else(open);
        let call = link.call(Forwarded::request(&batch.iter().collect::<Vec<_>>()));
        (lane.link, lane.is_calling, lane.used_at) = (Some(link), true, Stopwatch::start());
        let (key, replies, mover) = (key.clone(), Arc::clone(&self.replies), threads::current());
        let task = async move {
            let reply = tokio::time::timeout(CALL_TIME_MAX, call).await;
            replies.lock().push((key, sent, reply.unwrap_or(Err(Refusal::NoLeader)).flatten()));
            mover.unpark();
        };
        self.calls.spawn_on(task, &self.partition.runtime);
    }

    /// Encodes a dead letter. Returns `None` if it is no longer on its way, and fails only if a
    /// later attempt can succeed.
    fn pack(
        &mut self,
        shard: &Shard,
        (queue, number): LetterId,
        waiting: &mut Vec<Leaving>,
    ) -> Result<Option<Forwarded>, Refusal> {
        let Some(letters) = self.sources.get_mut(&queue) else { return Ok(None) };
        let Some(letter) = letters.get(&number) else { return Ok(None) };
        if let Some(death) = letter.death(shard, waiting) {
            let leaving = &letter.leaving;
            let packed = shard.with_dead_letter(leaving, &death, |moved, how| {
                let how = Forwarding { plan: letter.plan.as_ref(), ..how };
                let fits_here = || shard.local_capacity(leaving, moved, how) == Some(true);
                let is_routed =
                    how.skips_full && (letter.progress.is_routed || letter.is_local && fits_here());
                Forwarded::new(leaving, moved, Forwarding { is_routed, ..how }, letter.group)
            });
            match packed {
                Err(refusal) if !may_pass(refusal) => {
                    waiting.extend(shard.redirect_or_drop(leaving));
                }
                packed => return packed.map(Some),
            }
        }
        letters.remove(&number);
        self.changed.insert(queue);
        Ok(None)
    }

    /// Completes the dead letters of a queue that the other shards have, in order.
    fn finish_source(&mut self, shard: &Shard, queue: QueueId, waiting: &mut Vec<Leaving>) {
        let Some(letters) = self.sources.get_mut(&queue) else { return };
        let (mut is_behind, mut paused) = (false, HashSet::new());
        letters.retain(|_, letter| {
            if !letter.progress.left.is_empty() {
                is_behind |= letter.is_local;
                return true;
            }
            if letter.is_local && (is_behind || paused.contains(&letter.group)) {
                return true;
            }
            let waits = letter.finish(shard, waiting).is_err();
            if waits {
                paused.insert(letter.group);
            }
            waits
        });
        if letters.is_empty() {
            self.sources.remove(&queue);
        } else if !paused.is_empty() {
            self.blocked.insert(queue, Stopwatch::start());
        }
    }
}

impl Letter {
    /// Returns the details for moving it. Returns `None` if it has been dropped, or added to
    /// `waiting` because its queue now has another dead-letter destination.
    fn death(&self, shard: &Shard, waiting: &mut Vec<Leaving>) -> Option<Death> {
        let death = shard.death_of(&self.leaving)?;
        if target_of(&death) != self.target {
            waiting.push(self.leaving.clone());
            return None;
        }
        Some(Death { time: self.time, ..death })
    }

    /// Adds it to the queues of this shard and removes it from its old one. This fails only if a
    /// later attempt can succeed.
    fn finish(&self, shard: &Shard, waiting: &mut Vec<Leaving>) -> Result<(), Refusal> {
        let (leaving, mut progress) = (&self.leaving, self.progress);
        let mut is_removed = false;
        if self.is_local {
            let Some(death) = self.death(shard, waiting) else { return Ok(()) };
            let (is_routed, plan) = (progress.is_routed, self.plan.as_ref());
            let forwarded = shard.with_dead_letter(leaving, &death, |moved, how| {
                shard.forward(leaving, moved, Forwarding { is_routed, plan, ..how })
            });
            match forwarded.flatten() {
                Err(refusal) if may_pass(refusal) => return Err(refusal),
                result => {
                    is_removed = result.is_ok();
                    progress.note(result);
                }
            }
        }
        if !progress.is_routed {
            let Some(death) = self.death(shard, waiting) else { return Ok(()) };
            // While it waited, other queues may have replaced those of its plan.
            let replan =
                |moved: &Moved<'_>, how: Forwarding<'_>| Progress::new(shard, leaving, moved, how);
            let plan_again = |old| (old, shard.with_dead_letter(leaving, &death, replan).flatten());
            let is_outdated = match self.plan.as_ref().map(plan_again) {
                Some((_, Err(refusal))) if may_pass(refusal) => return Err(refusal),
                Some((old, Ok((_, Some(new))))) => new.has_other_recipients(old),
                _ => false,
            };
            let restarted = is_outdated.then(|| leaving.clone());
            waiting.extend(restarted.or_else(|| shard.redirect_or_drop(leaving)));
            return Ok(());
        }
        Stats::add(&shard.stats.dead_lettered, u64::from(leaving.cause != Cause::Moved));
        let _ = shard.update(|state| {
            if let Some(refusal) = progress.rejection() {
                state.report_drop(shard, leaving.queue, refusal.name());
            }
            if !is_removed {
                state.engine.end_leaving(leaving, &mut state.effects);
            }
        });
        Ok(())
    }
}

impl Lane {
    /// Resumes the paused groups if that is due. Returns true if a call should be started.
    fn is_ready(&mut self) -> bool {
        if self.is_calling || self.down.is_some() && self.used_at.passed() < PAUSE {
            return false;
        }
        if !self.paused.is_empty() && !self.is_cut && self.paused_at.passed() >= PAUSE {
            self.paused.clear();
            self.has_news = true;
        }
        self.has_news
    }

    fn pause(&mut self, group: u64) {
        if self.paused.is_empty() {
            self.paused_at = Stopwatch::start();
        }
        self.paused.insert(group);
    }

    fn note_failure(&mut self, shard: u16, refusal: Refusal) {
        self.link = None;
        let (since, is_logged) = self.down.get_or_insert((Stopwatch::start(), false));
        if since.passed() >= QUIET_TIME && !std::mem::replace(is_logged, true) {
            tracing::warn!(
                to_shard = shard,
                reason = refusal.summary(),
                "dead letters wait because another shard is unavailable; check courant cluster \
                 status"
            );
        }
    }
}
