//! Queues and their statistics.

use std::collections::HashMap;

use axum::Json;
use axum::http::StatusCode;
use courant::{
    AdminRequest, Collection, Details, Entry, Item, ListedQueue, QueueActivity, QueueCounts,
    Refusal, Resource, Session,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope, all, merge};
use super::members::{Members, Quorum};
use super::{Answer, Reply, Status, connections, translate};
use crate::http::caller::Caller;
use crate::http::input::{Names, Path, Query};
use crate::http::problem::Problem;

/// The sums of the queues that the caller may inspect.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) queues: u64,
    pub(super) consumers: u64,
    ready: u64,
    unacked: u64,
    pub(super) activity: QueueActivity,
}

impl Totals {
    fn add(&mut self, counts: &QueueCounts, details: &Details) {
        self.queues += 1;
        self.consumers += u64::from(counts.subscriptions);
        self.ready += counts.ready + counts.delayed;
        self.unacked += counts.leased;
        let Some(more) = details.activity else { return };
        self.activity.published += more.published;
        self.activity.delivered += more.delivered;
        self.activity.acked += more.acked;
        self.activity.rates += more.rates;
    }

    /// Renders the messages that the queues hold.
    pub(super) fn backlog(&self) -> Value {
        json!({
            "messages": self.ready + self.unacked,
            "messages_ready": self.ready,
            "messages_unacknowledged": self.unacked,
        })
    }

    /// Renders the messages that have passed through the queues, as of the last sample.
    pub(super) fn message_stats(&self) -> Value {
        let QueueActivity { published, delivered, acked, rates, .. } = self.activity;
        let mut stats = json!({});
        for (name, count, rate) in [
            ("publish", published, rates.published),
            ("deliver", delivered, rates.delivered),
            ("deliver_get", delivered, rates.delivered),
            ("ack", acked, rates.settled),
        ] {
            stats[name] = count.into();
            stats[format!("{name}_details")] = json!({"rate": (rate * 10.0).round() / 10.0});
        }
        stats
    }

    pub(super) async fn add_vhost(&mut self, session: &mut Session) -> Result<(), Problem> {
        for (_, queue, details) in of_vhost(session).await? {
            if details.stores_results {
                self.queues += 1;
            } else {
                self.add(&queue.counts, &details);
            }
        }
        Ok(())
    }
}

/// A queue with its name and its details.
pub(super) type Queue = (String, Box<ListedQueue>, Details);

fn queue_of(Entry { item, details, .. }: Entry) -> Option<Queue> {
    let Item::Queue(name, queue) = item else { return None };
    Some((name, queue, details))
}

/// Returns the queues of a namespace that the session may inspect.
pub(super) async fn of_vhost(session: &mut Session) -> Result<Vec<Queue>, Problem> {
    Ok(all(session, Collection::Queues, None).await?.into_iter().filter_map(queue_of).collect())
}

/// The state of a virtual host that its queues are rendered with.
struct Context {
    vhost: String,
    consumers: HashMap<String, Vec<Value>>,
}

impl Context {
    async fn new(
        session: &mut Session,
        members: &Members,
        vhost: String,
        queue: Option<&str>,
    ) -> Result<Self, Problem> {
        let mut consumers = HashMap::<_, Vec<_>>::new();
        for (queue, consumer) in connections::consumers(session, members, &vhost, queue).await? {
            consumers.entry(queue).or_default().push(consumer);
        }
        Ok(Self { vhost, consumers })
    }

    fn render(&self, cluster: &Members, (name, queue, details): &Queue) -> Value {
        let Quorum { leader, members, online } = cluster.quorum_of(&self.vhost, name);
        let leader = leader.unwrap_or_else(|| cluster.own());
        let mut totals = Totals::default();
        totals.add(&queue.counts, details);
        let mut object = json!({
            "name": name,
            "vhost": self.vhost,
            "node": leader,
            "state": "running",
            "exclusive": queue.policies.exclusive,
            "consumers": queue.counts.subscriptions,
            "consumer_details": self.consumers.get(name).map_or(&[][..], Vec::as_slice),
            "message_bytes": queue.counts.bytes,
            "message_stats": totals.message_stats(),
        });
        merge(&mut object, totals.backlog());
        merge(&mut object, translate::queue(&queue.policies));
        merge(&mut object, translate::applied_policies(details));
        if object["type"] == "quorum" {
            merge(&mut object, json!({"leader": leader, "members": members, "online": online}));
        }
        object
    }
}

pub(super) async fn list(
    caller: Caller,
    members: Members,
    scope: Scope,
    listing: Listing,
) -> Reply {
    let (mut contexts, mut found) = (Vec::new(), Vec::new());
    for vhost in scope.vhosts(&caller).await? {
        let mut session = caller.session_in(&vhost)?;
        let queues = of_vhost(&mut session).await?;
        found.extend(queues.into_iter().map(|queue| (queue, contexts.len())));
        contexts.push(Context::new(&mut session, &members, vhost, None).await?);
    }
    listing.items(
        found,
        |((name, ..), _)| name,
        |(queue, context)| contexts[*context].render(&members, queue),
    )
}

pub(super) async fn show(
    caller: Caller,
    members: Members,
    Path((vhost, name)): Names,
    listing: Listing,
) -> Answer {
    let mut session = caller.session_in(&vhost)?;
    let queue = session.routed().queue(&name).await;
    let queue = Box::new(queue.map_err(|refusal| Problem::about(refusal, &name))?);
    let entry = session.describe(Item::Queue(name.clone(), queue)).await?;
    let queue = queue_of(entry).ok_or(Refusal::Closing)?;
    let context = Context::new(&mut session, &members, vhost, Some(&name)).await?;
    Ok(Json(listing.select(context.render(&members, &queue))))
}

pub(super) async fn declare(caller: Caller, Path((vhost, name)): Names, fields: Fields) -> Status {
    translate::declare_queue(&mut caller.admitted_in(&vhost).await?, &name, &fields)
        .await
        .map(declared)
}

/// The conditions of a deletion.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Conditions {
    if_empty: bool,
    if_unused: bool,
}

impl Conditions {
    pub(super) fn delete<'a>(&self, what: Resource<'a>) -> AdminRequest<'a> {
        AdminRequest::Delete { what, if_empty: self.if_empty, if_unused: self.if_unused }
    }
}

pub(super) async fn delete(
    caller: Caller,
    Path((vhost, name)): Names,
    Query(conditions): Query<Conditions>,
) -> Status {
    caller.session_in(&vhost)?.admin(conditions.delete(Resource::Queue(&name))).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn purge(caller: Caller, Path((vhost, name)): Names) -> Status {
    caller.session_in(&vhost)?.admin(AdminRequest::Purge(&name)).await?;
    Ok(StatusCode::NO_CONTENT)
}
