//! Applies one prefetch limit to the deliveries from several shards.
//!
//! Each shard may fill the free slots, so together they can send too many messages. The home holds
//! those until the client acks others. If that takes long, they return to their queues without
//! counting as delivered, and their shard gets the next free slot.

use super::Router;
use super::consume_calls::Configure;
use super::links::Links;
use super::settle::snooze;
use crate::delivery::link::Link;
use crate::delivery::link::held::Usage;
use crate::platform::tasks;
use crate::session::call::Call as _;
use courant_engine::collections::OrderBy as _;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

/// The longest time for which a held message is hidden from other consumers.
const HOLD_MAX: Duration = Duration::from_millis(100);
/// How long only the shard whose turn it is may fill the free slots.
const HEAD_START: Duration = Duration::from_millis(25);

/// The session's end of the task that applies its limit.
pub(crate) struct SharedPrefetch {
    settings: watch::Sender<Settings>,
    news: Arc<Notify>,
}

#[derive(Clone, Default)]
struct Settings {
    limit: Option<u32>,
    counts_every_return: bool,
    links: Vec<(u16, Weak<Link>)>,
}

#[derive(Default)]
struct Task {
    /// The limit that each shard has been given.
    granted: BTreeMap<u16, Option<u32>>,
    /// The shards that had to take messages back, in the order of their turns.
    turns: VecDeque<u16>,
    /// Set while the first of them has its turn.
    turn_ends_at: Option<Instant>,
}

impl Task {
    async fn run(mut self, mut settings: watch::Receiver<Settings>, news: Arc<Notify>) {
        let mut current = Settings::default();
        loop {
            let due = self.update(&current);
            tokio::select! {
                biased;
                changed = settings.changed() => {
                    let Ok(()) = changed else { return };
                    current = settings.borrow_and_update().clone();
                    self.granted.clear();
                }
                () = news.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Returns the time of the next update, unless that needs an event.
    fn update(&mut self, settings: &Settings) -> Option<Instant> {
        let now = Instant::now();
        let with_usage = |(shard, link): &(u16, Weak<Link>)| {
            link.upgrade().map(|link| (*shard, link.usage(), link))
        };
        let mut links: Vec<(u16, Usage, _)> =
            settings.links.iter().filter_map(with_usage).collect();
        links.order_by_key(|(_, usage, _)| usage.held_since);
        let at_client: usize = links.iter().map(|it| it.1.at_client).sum();
        let mut free =
            settings.limit.map_or(usize::MAX, |it| (it as usize).saturating_sub(at_client));
        for (_, usage, link) in links.iter_mut().filter(|it| it.1.held > 0) {
            free -= link.pass_on(free);
            *usage = link.usage();
        }
        let only = self.turn(free, now);
        for (shard, usage, link) in &links {
            let may_send = free > 0 && only.is_none_or(|it| it == *shard);
            let slots = if may_send { usage.at_client.saturating_add(free) } else { 0 };
            let limit = settings.limit.and(u32::try_from(slots).ok());
            if self.granted.insert(*shard, limit) != Some(limit) {
                let counts_every_return = settings.counts_every_return;
                link.configure(&Configure { credit: (limit, None), counts_every_return }.request());
            }
            let is_stale = usage.held_since.is_some_and(|it| it + HOLD_MAX <= now);
            link.give_back(is_stale, |handles| snooze(link, handles));
            if is_stale && !self.turns.contains(shard) {
                self.turns.push_back(*shard);
            }
        }
        let ends = links.iter().filter_map(|it| Some(it.1.held_since? + HOLD_MAX));
        ends.filter(|it| *it > now).chain(self.turn_ends_at).min()
    }

    /// Returns the shard that has the free slots to itself, if any.
    fn turn(&mut self, free: usize, now: Instant) -> Option<u16> {
        if self.turn_ends_at.take_if(|end| free == 0 || *end <= now).is_some() {
            self.turns.pop_front();
        }
        let shard = *self.turns.front().filter(|_| free > 0)?;
        self.turn_ends_at.get_or_insert(now + HEAD_START);
        Some(shard)
    }
}

impl Links {
    /// Passes the session's settings to its task. Returns false if it has none.
    pub(super) fn update_shared_prefetch(&self) -> bool {
        let Some(SharedPrefetch { settings, news }) = &self.shared_prefetch else { return false };
        self.open.values().for_each(|link| link.hold_deliveries(news));
        let links = self.open.iter().map(|(shard, link)| (*shard, Arc::downgrade(link))).collect();
        let (limit, counts_every_return) = (self.credit.0, self.counts_every_return);
        settings.send_replace(Settings { limit, counts_every_return, links });
        true
    }
}

impl Router {
    pub(crate) fn set_shared_prefetch(&mut self, messages: Option<u32>) {
        self.set_credit(messages, None);
        if let Some(links) = self.role.links_mut() {
            links.shares_prefetch = true;
        }
        self.share_prefetch();
    }

    /// Starts the task once a session on a home needs it, and tells it about new links.
    pub(super) fn share_prefetch(&mut self) {
        let is_spread = self.is_at_home() && self.delivering_shards().len() > 1;
        let Some(links) = self.role.links_mut().filter(|it| it.shares_prefetch) else { return };
        if is_spread && links.credit.0.is_some() && links.shared_prefetch.is_none() {
            let ((settings, receiver), news) =
                (watch::channel(Settings::default()), Arc::default());
            let task = Task::default().run(receiver, Arc::clone(&news));
            tasks::spawn_on(&links.partition.runtime, task);
            links.shared_prefetch = Some(SharedPrefetch { settings, news });
        }
        links.update_shared_prefetch();
    }
}
