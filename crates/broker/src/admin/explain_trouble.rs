//! Describes the troubles that the diagnosis finds, each with a safe next step.

use crate::admin::convert::object::{message_id, session_id};
use crate::admin::explain::{Finding, LOOKED_AT_MAX, duration, held_up, plural, quoted};
use crate::admin::list::{Collection, Item, ListRequest};
use crate::admin::overview::{STUCK_MAX, SortBy, Stuck};
use crate::error::Refused;
use crate::jobs::sample::diagnosis::Trouble;
use crate::jobs::sample::trend::Outcomes;
use crate::jobs::sample::{Rates, Row};
use crate::memory::parts;
use crate::message::dead_letter::LastDeath;
use crate::schedule::{Calendar, ScheduleReport};
use crate::session::Session;
use crate::session::local::ShardSession;
use courant_engine::{
    Cause, DeadLetters, ExchangeKind, ListedQueue, MessageId, MessageState, QueueOwner, Refusal,
    Repeated, ReturnCause, Unbound, dead_letter_queue,
};

impl Session {
    /// Describes the problems of the cluster and the broker, and the stuck queues of the namespace.
    pub(super) async fn explain_broker(&mut self) -> Result<Vec<Finding>, Refused> {
        let (overview, _) = self.merged_overview(SortBy::Name, 0).await?.value;
        let (sees_all, mut all) = (self.view()?.sees_all(), Vec::new());
        let problems = self.local().shard.cluster_problems.get().filter(|_| sees_all);
        for problem in problems.iter().flat_map(|it| it()) {
            all.push(Finding::new(format!("Cluster: {problem}."), "courant cluster status"));
        }
        all.extend(overview.problems.iter().map(|it| Finding::new(format!("Broker: {it}."), "")));
        if overview.problems.iter().any(|it| parts::problems().any(|known| known == *it)) {
            all.extend(Box::pin(self.explain_memory()).await);
        }
        all.extend(self.local().explain_logins());
        all.extend(Box::pin(self.explain_schedules()).await);
        for Stuck { queue, finding: Finding { sentence, command } } in &overview.stuck {
            all.push(Finding::new(format!("{queue}: {sentence}"), command));
        }
        if overview.stuck.len() == STUCK_MAX {
            all.push(Finding::new("Less urgent queues may be stuck too.", ""));
        }
        all.extend(Box::pin(self.explain_elsewhere()).await);
        if all.is_empty() {
            let queues = plural(overview.queues, "queue", "queues");
            let sentence = if sees_all && overview.queues == 0 {
                "No problems were found.".to_owned()
            } else {
                format!("No problems were found in the {queues} that you can inspect.")
            };
            all.push(Finding::new(sentence, ""));
        }
        Ok(all)
    }

    /// Describes the blocked and forgotten schedules that this session may inspect.
    async fn explain_schedules(&mut self) -> Vec<Finding> {
        let (mut all, mut after) = (Vec::new(), None::<String>);
        loop {
            let mut wanted = ListRequest::new(Collection::Schedules);
            (wanted.after, wanted.count) = (after.as_deref(), LOOKED_AT_MAX);
            let page = match self.merged_list(&wanted).await {
                Ok(merged) => merged.value,
                Err(Refused { sentence, .. }) => {
                    all.push(Finding::new(format!("Cannot list the schedules: {sentence}."), ""));
                    return all;
                }
            };
            for entry in page.entries {
                let Item::Schedule(it) = entry.item else { continue };
                let Some(finding) = self.local().explain_schedule(&it) else { continue };
                if all.len() == STUCK_MAX {
                    all.push(Finding::new("More schedules are blocked.", ""));
                    return all;
                }
                all.push(finding);
            }
            after = page.next;
            if after.is_none() {
                return all;
            }
        }
    }
}

impl ShardSession {
    /// Returns the current state of a queue of this shard, with its recent past.
    pub(super) fn current_row(&self, name: &str) -> Result<Row, Refusal> {
        let sample = self.jobs.samples.last();
        let queue = self.shard.lock().engine.sample_queue(self.id, name)?;
        Ok(sample.continued(queue, self.now_ms()))
    }

    /// Returns a finding if a schedule is blocked, or has skipped several runs in a long pause.
    fn explain_schedule(&self, it: &ScheduleReport) -> Option<Finding> {
        const PAUSE_MS_MIN: u64 = 3_600_000;
        if !it.paused {
            let sentence =
                format!("The schedule {:?} is blocked: {}.", it.name, it.problem.as_ref()?);
            return Some(Finding::new(sentence, ""));
        }
        let (ran_ms, now_ms) = (it.ran_ms?, self.now().wall().0);
        let third_ms = *Calendar::new(&it.cron, &it.zone).ok()?.upcoming(ran_ms, 3).get(2)?;
        (now_ms >= third_ms.max(ran_ms + PAUSE_MS_MIN)).then(|| {
            let sentence = format!(
                "The schedule {:?} is paused, and has not run for {}. Resume or remove it.",
                it.name,
                duration(now_ms - ran_ms)
            );
            Finding::new(sentence, "")
        })
    }

    /// Describes the troubles of a queue of this shard, the main one first.
    pub(super) async fn explain_troubles(&mut self, name: &str) -> Result<Vec<Finding>, Refusal> {
        let (row, queue) = (self.current_row(name)?, self.effective_queue(name)?);
        let mut all = Vec::new();
        for trouble in row.troubles() {
            // A push subscription that does not work looks like a missing or failing consumer.
            if all.is_empty() && trouble.is_about_consumers() {
                all.extend(self.explain_failing_push(name));
            }
            all.extend(match trouble {
                Trouble::Paused | Trouble::NoConsumers | Trouble::Blocked => {
                    // The details can require the consume permission.
                    let vague = || Finding::new("Messages are ready, but none is delivered.", "");
                    let mut it = self.explain_deliveries(name, &queue).await.unwrap_or_else(vague);
                    it.sentence = format!("{} {}.", it.sentence, waiting(&row));
                    Some(it)
                }
                Trouble::Full => self.explain_full(name, &queue),
                Trouble::Unbound => self.explain_unbound(&row),
                Trouble::Late => Some(self.explain_lateness(&row, &queue).await),
                Trouble::DeadLetters => Some(self.explain_dead_letters(&row).await),
                Trouble::Looping if row.circling().is_some() => self.explain_circle(&row),
                Trouble::Looping => self.explain_loop(&row, &queue).await,
                _ => Some(self.explain_outcomes(trouble, &row, &queue)),
            });
        }
        Ok(all)
    }

    /// Returns a finding if a queue is cut off from its topic or its exchanges.
    pub(super) fn explain_unbound(&self, row @ Row { queue, .. }: &Row) -> Option<Finding> {
        let name = queue.name.as_str();
        if queue.unbound.is_none() && row.has_lost_bindings() {
            let sentence = format!(
                "The queue receives no messages, because it lost its last binding {} ago. Bind it \
                 again, or stop its consumers.",
                duration(row.trend.unbound_ms())
            );
            let command = format!("courant ls bindings {}", self.typed("queue", name));
            return Some(Finding::new(sentence, command));
        }
        let QueueOwner::Topic(topic) = queue.role.owner(name)? else { return None };
        let sentence = match queue.unbound? {
            Unbound::TopicDeleted => format!(
                "The subscriber receives no new messages, because topic {topic} was deleted. \
                 Declare the topic and subscribe again."
            ),
            Unbound::BindingLost => format!(
                "The subscriber receives no new messages, because it is not bound to topic \
                 {topic} anymore. Subscribe again, or bind its queue."
            ),
            Unbound::NameOnly => format!(
                "The queue is named like a subscriber, but it is not bound to topic {topic}. If it \
                 should receive that topic's messages, subscribe again or bind it."
            ),
        };
        let kind = self.shard.lock().engine.kind_unchecked(self.id, topic);
        let command = match kind {
            None => format!("courant declare {}", self.typed("topic", topic)),
            Some(ExchangeKind::Fanout) => {
                let source = quoted(&format!("topic:{topic}"));
                format!("courant bind {source} {}", self.typed("queue", name))
            }
            // The binding key is not known.
            Some(_) => format!("courant ls bindings {}", self.typed("exchange", topic)),
        };
        Some(Finding::new(sentence, command))
    }

    fn explain_outcomes(&self, trouble: Trouble, row: &Row, queue: &ListedQueue) -> Finding {
        let (name, counts) = (row.queue.name.as_str(), &row.queue.counts);
        let outcomes = row.losses().filter(|_| trouble == Trouble::Discarding);
        let Outcomes { ms, acked, failed, timeouts, discarded, .. } =
            outcomes.unwrap_or_else(|| row.recent());
        let (place, lately) = (self.typed("queue", name), format!("In the last {}", duration(ms)));
        let has_subscribers = counts.subscriptions > 0;
        let sentence = match trouble {
            Trouble::Failing if acked == 0 => format!(
                "The last {} deliveries have all failed.{}",
                row.queue.failures.in_a_row,
                self.last_reason(row)
            ),
            Trouble::Failing => format!(
                "Deliveries are failing. {lately}, {failed} failed and {acked} succeeded.{}",
                self.last_reason(row)
            ),
            Trouble::TimingOut => format!(
                "Leases are expiring. {lately}, {timeouts} expired and {acked} ended with an ack. \
                 Restart consumers that hang, or give slow ones a longer lease."
            ),
            Trouble::NotAcking if row.has_hung_consumer() => self.hung_consumer(row),
            Trouble::NotAcking => not_acking(row),
            Trouble::Growing => {
                let Rates { published, settled, .. } = row.growth();
                format!(
                    "The backlog is growing: {published:.1} messages arrive per second, and \
                     consumers finish {settled:.1}. Add consumers, or make them faster."
                )
            }
            Trouble::Unreachable => "Messages wait until the endpoint is reachable.".to_owned(),
            Trouble::Discarding => match row.constant_key() {
                Some(it) => format!(
                    "Messages are being lost. {} different ones had the same deduplication key, \
                     and were discarded as duplicates. Give each message its own key.{}",
                    it.count + 1,
                    row.losses().map_or_default(|_| format!(" {}", losing(row, ms, discarded)))
                ),
                None => losing(row, ms, discarded),
            },
            _ => format!(
                "The dead-letter destination {:?} does not exist, so messages that expire or \
                 overflow are lost. Create it, or change dead_letter.",
                queue.policies.dead_letter.as_deref().unwrap_or_default()
            ),
        };
        let command = match trouble {
            Trouble::Failing if row.queue.returned > 0 => {
                self.if_readable(name, format!("courant peek {place} --verbose"))
            }
            Trouble::TimingOut | Trouble::NotAcking | Trouble::Growing if has_subscribers => {
                format!("courant ls consumers {place}")
            }
            _ => format!("courant show {place}"),
        };
        Finding::new(sentence, command)
    }

    /// Describes work that is late, with the cause if its first messages show one.
    async fn explain_lateness(&mut self, row: &Row, queue: &ListedQueue) -> Finding {
        let name = row.queue.name.as_str();
        let (place, symptom) = (self.typed("queue", name), waiting(row));
        if row.is_only_postponed() {
            let Outcomes { ms, delivered, .. } = row.lately();
            let sentence = format!(
                "No message is finished. In the last {}, consumers have taken {delivered}, and \
                 have snoozed or returned them all.",
                duration(ms)
            );
            let command = self.if_readable(name, format!("courant peek {place} --verbose"));
            return Finding::new(sentence, command);
        }
        if row.has_longer_delays() {
            let sentence = format!(
                "Nothing has been delivered for {}, because all new messages are delayed for \
                 longer than before, and {} wait. Check the unit of the publishers' delays.",
                duration(row.trend.idle_ms()),
                row.queue.counts.delayed
            );
            let command = self.if_readable(name, format!("courant peek {place} --verbose"));
            return Finding::new(sentence, command);
        }
        if !row.is_passed_over() {
            let sentence = format!(
                "{symptom}, and the backlog hardly shrinks. Add consumers, or make them faster."
            );
            return Finding::new(sentence, format!("courant ls consumers {place}"));
        }
        let mut first = self.look(name).await.into_iter().map(|it| it.state);
        let cause = match first.find(|it| matches!(it, MessageState::Ready | MessageState::Blocked))
        {
            Some(MessageState::Blocked) => {
                format!(" It is {}.{}", held_up(queue), self.last_reason(row))
            }
            Some(_) if queue.policies.max_priority > 0 => {
                " Messages with a higher priority keep arriving.".to_owned()
            }
            _ => String::new(),
        };
        let sentence = format!("{symptom}, while consumers finish later ones.{cause}");
        Finding::new(sentence, self.if_readable(name, format!("courant peek {place} --verbose")))
    }

    async fn explain_dead_letters(&mut self, row: &Row) -> Finding {
        let (name, Outcomes { ms, published, .. }) = (row.queue.name.as_str(), row.lately());
        // Only a user who may consume from the queue gets a message.
        let first = self.browse_more(name, 0, 1, false).await.ok().and_then(|mut it| it.0.pop());
        let cause = first.and_then(|it| LastDeath::read(&it.body)).map_or_default(|it| {
            let reason =
                if it.error.is_empty() { String::new() } else { format!(": {:?}", it.error) };
            let detour = self.missed_destination(&it.queue, name).unwrap_or_default();
            format!(" The first is from queue {} ({}{reason}).{detour}", it.queue, it.cause)
        });
        let sentence = format!(
            "In the last {}, {published} dead letters have arrived, and {} wait.{cause} Fix their \
             cause, and redrive them.",
            duration(ms),
            row.queue.counts.ready
        );
        let command = format!("courant dlq ls {}", self.typed("queue", name));
        Finding::new(sentence, self.if_readable(name, command))
    }

    /// Returns a sentence if the dead letters of `source` were meant for another place than `dead`.
    fn missed_destination(&self, source: &str, dead: &str) -> Option<String> {
        let policies = self.effective_queue(source).ok()?.policies;
        let DeadLetters::To(place) = policies.dead_letters() else { return None };
        let is_routed = place.starts_with("exchange:") || place.starts_with("topic:");
        (is_routed && dead == dead_letter_queue(source)).then(|| {
            format!(" They are kept here because {place} is missing or has no binding for them.")
        })
    }

    fn hung_consumer(&self, row: &Row) -> String {
        let state = self.shard.lock();
        let outbox = row.queue.holder.and_then(|it| state.outbox_of(it.session));
        let connection = row.queue.holder.map(|it| state.engine.connection_of(it.session));
        let connection = connection.map(|it| session_id(self.connection_id(&state, it)));
        let client = outbox.map(|it| it.client().id.to_string()).filter(|it| !it.is_empty());
        format!(
            "One consumer{} holds messages, but has acknowledged none for {}, while the others \
             keep working. Restart it if it hangs.{}",
            client.map_or_default(|it| format!(", client {it:?},")),
            duration(row.trend.held_ms()),
            connection.map_or_default(|it| format!(" Its connection is {it}."))
        )
    }

    fn explain_circle(&self, row: &Row) -> Option<Finding> {
        let Repeated { seq, returns, .. } = row.circling()?;
        let id = message_id(MessageId { shard: self.shard.number, seq });
        let sentence = format!(
            "Message {id} is in a retry loop. Consumers have dead-lettered it {returns} times, and \
             it keeps coming back.{} Limit its retries in the consumer, or cancel it.",
            self.last_reason(row)
        );
        let command = self.if_readable(row.queue.name.as_str(), format!("courant status {id}"));
        Some(Finding::new(sentence, command))
    }

    async fn explain_loop(&mut self, row: &Row, queue: &ListedQueue) -> Option<Finding> {
        let Repeated { seq, returns, cause, .. } = row.queue.failures.repeated?;
        let (name, mut limited) = (row.queue.name.as_str(), queue.policies.clone());
        let id = message_id(MessageId { shard: self.shard.number, seq });
        let (how, reason) = match cause {
            ReturnCause::Nacked => ("nack it", self.last_reason(row)),
            ReturnCause::TimedOut => ("let its lease expire", String::new()),
            _ => ("hang, crash or disconnect while they hold it", String::new()),
        };
        // A limit is safe only if the message then has somewhere to go.
        let is_safe = limited.options.max_attempts.replace(5).is_none()
            && limited.durable
            && limited.dead_letters() != DeadLetters::None;
        let place = self.typed("queue", name);
        // Without a delay, an outage that fails every message would dead-letter the whole backlog.
        let delay = if limited.retry_delay_ms.is_none() { " retry-delay=10s" } else { "" };
        let (advice, command) = if is_safe {
            let advice = " Set max_attempts to dead-letter every message that keeps failing.";
            (advice, format!("courant set {place} max-attempts=5{delay}"))
        } else {
            ("", self.if_readable(name, format!("courant explain {place} {id}")))
        };
        let cause = format!("Message {id} has been requeued {returns} times, because consumers");
        let blocks = self.look(name).await.iter().any(|it| it.state == MessageState::Blocked);
        let effect = if blocks { " Later messages wait for their ordering key." } else { "" };
        Some(Finding::new(format!("{cause} {how}.{reason}{effect}{advice}"), command))
    }

    /// Quotes the latest reason, which can contain data of a message, to a user who may consume.
    fn last_reason(&self, Row { queue, .. }: &Row) -> String {
        match &*queue.failures.reason {
            "" => String::new(),
            it => self.if_readable(queue.name.as_str(), format!(" The last reason was {it:?}.")),
        }
    }
}

fn waiting(row: &Row) -> String {
    let wait = duration(row.wait_ms().max(1));
    match row.queue.counts.ready {
        1 => format!("The only ready message has waited {wait}"),
        count => format!("The oldest of {count} ready messages has waited {wait}"),
    }
}

pub(super) fn losing(row: &Row, ms: u64, count: u64) -> String {
    let cause = match row.queue.failures.loss_cause {
        Some(Cause::Expired) => "had expired before a consumer took it",
        Some(Cause::Overflow) => "was displaced by a newer one, because the queue is full",
        Some(Cause::MaxAttempts) => "had reached max_attempts",
        _ => "was rejected by a consumer",
    };
    let Rates { published, settled, .. } = row.growth();
    let has_waited =
        matches!(row.queue.failures.loss_cause, Some(Cause::Expired | Cause::Overflow));
    let rates = if has_waited && settled > 0.0 && published > settled {
        format!(
            " The consumers are too slow: {published:.1} messages arrive per second, and they \
             finish {settled:.1}. Add consumers, or make them faster."
        )
    } else {
        String::new()
    };
    let are = if row.recent().discarded > 0 { "are being" } else { "have been" };
    format!(
        "Messages {are} lost. In the last {}, {count} were discarded, and reached no \
         dead-letter queue. The last one {cause}.{rates}",
        duration(ms)
    )
}

fn not_acking(Row { queue, trend, .. }: &Row) -> String {
    let (held, time) =
        (plural(queue.counts.leased, "message", "messages"), duration(trend.unfinished_ms()));
    let waiting = match queue.counts.ready {
        0 => String::new(),
        count => format!(" {} behind them.", plural(count, "message waits", "messages wait")),
    };
    let advice = if queue.totals.acked == 0 {
        "Unless a job takes that long, restart them.".to_owned()
    } else {
        let usual = duration(trend.usual_ms.max(10_000));
        format!("Earlier jobs took at most about {usual}. Restart any that hang.")
    };
    format!("The consumers hold {held}, but have acknowledged none for {time}.{waiting} {advice}")
}
