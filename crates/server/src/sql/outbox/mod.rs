//! The relay, which publishes the rows of an outbox table exactly once.
//!
//! It repeats three steps: read the lowest rows, publish them together with a receipt that lists
//! them, and delete those rows before it clears the receipt. After any error it starts over with a
//! new connection, and deletes the rows of all remaining receipts before it reads again. A row
//! that cannot be deleted yet keeps its receipt, and later pages leave it out.
//!
//! With several shards, each shard has its own receipts (`ShardReceipts`). A row is then deleted
//! only after it has been read again and found to be complete.
//!
//! It keeps no cursor, because transactions commit their IDs out of order.
//! `docs/decisions/outbox.md` explains the design.

mod batch;
mod blocked;
mod fence;
mod message;
mod reason;
mod settings;
mod status;
mod table;
mod unavailable;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use courant::{Broker, Client, EmbeddedSession, Principal, Refusal, Refused, Session};
use tokio::time::{Instant, sleep};

use super::Stop;
use crate::config::Outbox;
use batch::AnyReceipts;
use blocked::Blocked;
pub(super) use fence::Claims;
use fence::Fence;
pub(super) use settings::Settings;
use status::Status;
use table::{Key, Page, Table};
use unavailable::Unavailable;

/// The first and the longest pause after an error.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The shortest interval between two pages that are not full, in which rows accumulate.
const BUSY_PAUSE: Duration = Duration::from_millis(10);
/// The pause while the broker accepts no messages from the relay.
const STALLED_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a query that found no work is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause that a slow poll causes.
const SLOW_POLL_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The shortest interval between two counts of the table's rows.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The relay of one outbox.
pub(super) struct Relay {
    broker: Broker,
    settings: Settings,
    status: Arc<Status>,
    fence: Fence,
    blocked: Blocked,
    unavailable: Unavailable,
    backoff: Duration,
    count_at: Instant,
    /// Why the relay may not see all rows. It still publishes those that it sees.
    visibility_problem: Option<String>,
}

impl Relay {
    /// Creates a relay, and adds its status to the broker's metrics and to `explain`.
    pub(super) fn new(broker: &Broker, settings: Settings, claims: Claims) -> Result<Self> {
        let status = Arc::new(Status::new(&settings));
        broker.components().register(&status);
        Ok(Self {
            broker: broker.clone(),
            fence: Fence::new(&settings, claims)?,
            settings,
            status,
            blocked: Blocked::default(),
            unavailable: Unavailable::default(),
            backoff: BACKOFF_MIN,
            count_at: Instant::now(),
            visibility_problem: None,
        })
    }

    /// Relays rows until it is stopped. No error ends it.
    pub(super) async fn run(mut self, mut stop: Stop) {
        while let Err(error) = Box::pin(self.serve(&mut stop)).await {
            if !self.broker.is_closing() {
                self.status.fail(format!("{error:#}"));
            }
            if stop.unless_requested(sleep(self.backoff)).await.is_none() {
                return;
            }
            self.backoff = BACKOFF_MAX.min(self.backoff * 2);
        }
    }

    /// Relays rows over one connection, until an error occurs or the relay is stopped.
    async fn serve(&mut self, stop: &mut Stop) -> Result<()> {
        self.status.begin();
        let Some(opened) = stop.unless_requested(self.open()).await else { return Ok(()) };
        let (mut table, mut receipts) = opened?;
        loop {
            self.status.begin();
            if Instant::now() >= self.count_at {
                self.inspect(&mut table, &mut receipts).await?;
            }
            let mut pause = self.round(&mut table, &mut receipts).await?;
            let row_problem = table.row_problem();
            if row_problem.is_some() {
                pause = pause.min(COUNT_INTERVAL);
            }
            self.status.set_row_problem(row_problem);
            self.backoff = BACKOFF_MIN;
            if stop.unless_requested(table.wait(pause)).await.is_none() {
                // If every published row has been deleted, any broker can continue.
                if !receipts.has_rows() && table.undeleted.is_empty() {
                    self.fence.release(&mut table.db).await?;
                }
                table.db.close().await;
                return Ok(());
            }
        }
    }

    /// Connects, takes the table, and completes the work that an error or a crash interrupted.
    async fn open(&mut self) -> Result<(Table, AnyReceipts)> {
        let mut table = Table::open(&self.settings).await?;
        self.status.set_sync_problem(table.sync_problem().await?);
        let mut receipts = self.fence.take(&mut table.db, &self.broker).await?;
        table.fence = self.fence.condition();
        self.unavailable.add(table.retryable().await?);
        self.unavailable.end_backoff();
        self.count_at = Instant::now();
        let (mut published, is_sharded) = (BTreeSet::new(), self.broker.partition().is_some());
        for receipt in receipts.read().await.context("cannot read the relay's receipts")? {
            // With several shards, only the receipts from before they were added are JSON.
            let keys = serde_json::from_slice::<Vec<Key>>(&receipt)
                .or_else(|error| if is_sharded { Ok(Vec::new()) } else { Err(error) })
                .context("a receipt has an unknown format. Use the release that wrote it")?;
            published.extend(keys);
        }
        let published: Vec<_> = published.into_iter().collect();
        let is_deleted = published.is_empty() || table.delete(&published, true).await?;
        let sharded = receipts.on_all_shards().await;
        if let Some(sharded) = sharded.context("cannot read the receipts of all shards")? {
            self.unavailable.stopped = sharded.stopped_shards();
            return Ok((table, AnyReceipts::Sharded(sharded)));
        }
        if is_deleted {
            receipts.clear().await?;
        }
        Ok((table, AnyReceipts::Local(Box::new(receipts))))
    }

    /// Retries the rows that are set aside, and refreshes what is known about the table.
    async fn inspect(&mut self, table: &mut Table, receipts: &mut AnyReceipts) -> Result<()> {
        let started = Instant::now();
        table.db.check_writable().await?;
        self.fence.verify(&mut table.db).await?;
        if table.retry().await?
            && let AnyReceipts::Local(receipts) = receipts
        {
            receipts.clear().await?;
        }
        self.visibility_problem = table.visibility_problem().await?;
        self.status.set_counts(table.counts().await?);
        self.count_at = Instant::now() + COUNT_INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
        Ok(())
    }

    /// Relays one page, and returns the pause before the next one.
    async fn round(&mut self, table: &mut Table, receipts: &mut AnyReceipts) -> Result<Duration> {
        let (principal, mut session) = match self.session() {
            Ok(session) => session,
            Err(problem) => return Ok(self.stall(problem)),
        };
        if !table.has_capacity() {
            return Ok(self.stall(table.row_problem().unwrap_or_default()));
        }
        self.blocked.retry_if_due();
        let started = Instant::now();
        let (page, has_all_rows) = self.read(table, session.session()).await?;
        let slow_poll_pause = SLOW_POLL_PAUSE_MAX.min(started.elapsed() * PAUSE_FACTOR);
        // The page is also empty if another relay has the table. Its receipts must then stay.
        if page.rows.is_empty() && receipts.has_rows() {
            self.fence.verify(&mut table.db).await?;
        }
        let (namespace, undeleted) = (&self.settings.outbox.namespace, &table.undeleted);
        let publish = batch::publish(
            session.session(),
            namespace,
            receipts,
            &page.rows,
            undeleted,
            &self.unavailable,
        );
        let mut outcome = match publish.await {
            Ok(outcome) => outcome,
            Err(refusal) if matches!(receipts, AnyReceipts::Sharded(_)) => {
                return Err(refusal).context("cannot publish to all shards");
            }
            Err(refusal) => return Ok(self.stall(refusal.explain(""))),
        };
        if !outcome.published.is_empty() {
            session.session().published().await.context("cannot commit the messages")?;
            self.status.add_published(outcome.published.len());
            if !table.delete(&outcome.published, false).await? {
                let mut keys = outcome.published.iter();
                outcome
                    .published_at
                    .retain(|_| keys.next().is_some_and(|it| !table.undeleted.contains(it)));
            }
            if let AnyReceipts::Local(receipts) = receipts {
                receipts.keep_last(usize::from(!table.undeleted.is_empty())).await?;
            }
        }
        // A session whose credential is being replaced is denied everything. That is not the fault
        // of the rows, so they are tried again.
        if self.principal().is_none_or(|current| current != principal) {
            outcome.rejected.clear();
            outcome.rejected_at.clear();
            outcome.retryable.clear();
        }
        let has_worked = !outcome.published.is_empty() || !outcome.rejected.is_empty();
        if !table.mark(&mut outcome.rejected).await? {
            outcome.rejected_at.clear();
        }
        if let AnyReceipts::Sharded(receipts) = receipts {
            let gone = [&outcome.published_at[..], &outcome.rejected_at].concat();
            receipts.clear(&gone, has_all_rows).await.context("cannot clear the receipts")?;
        }
        let has_blocked = self.finish_page(outcome);
        let poll = self.settings.outbox.poll.min(table.poll_max).min(self.unavailable.poll_max());
        Ok(if has_blocked || has_worked && page.is_full {
            Duration::ZERO
        } else if has_worked {
            poll.min(BUSY_PAUSE).saturating_sub(started.elapsed())
        } else {
            poll.min(self.blocked.until_retry()).max(slow_poll_pause)
        })
    }

    /// Reads a page, which starts with the rows that can be retried. Also returns whether it has
    /// all pending rows.
    async fn read(&mut self, table: &mut Table, session: &mut Session) -> Result<(Page, bool)> {
        let blocked: Vec<_> = self.blocked.reasons().keys().cloned().collect();
        let paused = self.unavailable.paused();
        let mut skipped = [&blocked[..], &paused].concat();
        let mut page = table.read(&skipped).await?;
        let due = self.unavailable.due(&page.rows, session).await;
        if !due.is_empty() || self.unavailable.paused() != paused {
            table.unmark(&due).await?;
            skipped = [blocked, self.unavailable.paused()].concat();
            page = table.read(&skipped).await?;
        }
        if table.shows_unsynced_commits && !page.rows.is_empty() {
            self.fence.sync_commits(&mut table.db).await?;
        }
        let has_all_rows = skipped.is_empty() && !page.is_full && table.row_problem().is_none();
        Ok((page, has_all_rows))
    }

    /// Records the outcome of a page, and returns true if it has blocked a further destination.
    fn finish_page(&mut self, mut outcome: batch::Outcome) -> bool {
        let retryable: BTreeSet<_> = outcome.retryable.iter().map(|it| &it.key).collect();
        let invalid = outcome.rejected.iter().map(|it| &it.0).filter(|it| !retryable.contains(it));
        for key in invalid.chain(&outcome.published) {
            self.unavailable.forget(key);
        }
        outcome.rejected.retain(|(key, _)| !self.unavailable.contains(key));
        self.status.add_rejected(&outcome.rejected);
        self.unavailable.add(outcome.retryable);
        let has_blocked = self.blocked.add(outcome.full);
        match &self.visibility_problem {
            Some(problem) => self.status.fail(problem.clone()),
            None => self.status.succeed((!has_blocked).then(|| self.blocked.reasons())),
        }
        has_blocked
    }

    /// Reports a problem that does not affect the connection, and returns the pause.
    fn stall(&self, problem: String) -> Duration {
        if !self.broker.is_closing() {
            self.status.fail(problem);
        }
        STALLED_PAUSE
    }

    /// Returns the current permissions of the outbox's user, or `None` if it does not exist. Only a
    /// broker without users permits an outbox without one.
    fn principal(&self) -> Option<Arc<Principal>> {
        match &self.settings.outbox.user {
            Some(user) => self.broker.principal(user),
            None if self.broker.has_credentials() => None,
            None => Some(Arc::new(Principal::unrestricted("outbox"))),
        }
    }

    /// Starts a session with the user's current permissions, or describes why that is impossible.
    fn session(&self) -> Result<(Arc<Principal>, EmbeddedSession), String> {
        let Outbox { name, user, namespace, .. } = &self.settings.outbox;
        let user = user.as_deref().unwrap_or_default();
        let principal = self.principal().ok_or_else(|| match user {
            "" => "the broker has users, but the outbox has none. Set its user and restart".into(),
            _ => format!("user {user:?} does not exist. Add the user, or change the outbox's user"),
        })?;
        let client = Client { id: name.as_str().into(), door: "outbox", ..Client::default() };
        match self.broker.internal_session(namespace, &principal, client) {
            Ok(session) => Ok((principal, session)),
            Err(Refusal::NotAllowed) => Err(Refused::namespace_denied(user, namespace).sentence),
            Err(refusal @ Refusal::NoSuchNamespace) => Err(refusal.explain(namespace)),
            Err(refusal) => Err(refusal.explain("")),
        }
    }
}
