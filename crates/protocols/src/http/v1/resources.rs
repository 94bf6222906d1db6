//! Routes that create, get, list and delete queues, exchanges, topics, subscribers, bindings and
//! namespaces.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::publish::destination;
use crate::http::v1::view::{
    Binding, Consumer, Exchange, Kind, Listed, Namespace, Policies, Queue, Rule, Session, Worker,
};
use axum::Json as Answer;
use axum::http::StatusCode;
use courant::convert::input;
use courant::{
    AdminAnswer, AdminRequest, Collection, Destination, Died, ExchangeKind, ExchangeOptions, Item,
    ListRequest, Refusal, Resource, subscriber_queue,
};
use courant_wire::admin as model;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

pub(crate) async fn ask(
    caller: &Caller,
    request: AdminRequest<'_>,
) -> Result<AdminAnswer, Problem> {
    Ok(caller.session()?.admin(request).await?)
}

/// The pagination parameters of a list.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Place {
    /// The `next` value of the previous page.
    #[param(nullable = false)]
    pub(crate) after: Option<String>,
    /// The maximum number of items on the page.
    #[param(nullable = false, minimum = 1, maximum = 1000, default = 100)]
    pub(crate) count: Option<usize>,
    /// Lists only the bindings or subscriptions of this `queue:NAME`, `topic:NAME` or
    /// `exchange:NAME`.
    #[param(schema_with = schema::place, required = false)]
    pub(crate) of: Option<String>,
    #[serde(skip)]
    #[param(ignore)]
    pub(crate) internal: bool,
}

/// One page of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Page<T> {
    /// The items, in name order by default. A short page is not necessarily the last one.
    pub(crate) items: Vec<T>,
    /// The value of `after` for the next page. It is null on the last page.
    pub(crate) next: Option<String>,
    /// The number of items on all pages. It is present only for a search or a sorted list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) total: Option<usize>,
    /// The shards of a cluster that did not respond, so that their items are missing. It is absent
    /// if the page is complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) missing_shards: Vec<u16>,
}

impl<T> Page<T> {
    /// Returns a complete page without a total.
    pub(crate) fn new(items: Vec<T>, next: Option<String>) -> Self {
        Self { items, next, total: None, missing_shards: Vec::new() }
    }
}

pub(crate) async fn list<T: Listed>(
    caller: &Caller,
    what: Collection,
    place: &Place,
) -> Result<Answer<Page<T>>, Problem> {
    list_of(caller, what, place, None).await
}

/// Like [`list`]. For messages, `died` selects dead letters by their origin and cause.
pub(crate) async fn list_of<T: Listed>(
    caller: &Caller,
    what: Collection,
    place: &Place,
    died: Option<Died<'_>>,
) -> Result<Answer<Page<T>>, Problem> {
    let mut wanted = ListRequest::new(what);
    wanted.died = died;
    wanted.with_internal = place.internal;
    let of = place.of.as_deref().map(|of| destination(of, "")).transpose()?;
    wanted.of = of.map(|of| match of {
        Destination::Queue(name) => Resource::Queue(name),
        Destination::Topic(name) => Resource::Topic(name),
        Destination::Exchange(name, _) => Resource::Exchange(name),
    });
    wanted.after = place.after.as_deref();
    if let Some(count) = count(place.count)? {
        wanted.count = count;
    }
    let mut session = caller.session()?;
    let page = match session.merged_list(&wanted).await.map_err(Problem::from) {
        Err(problem) if problem.number == Refusal::BadOption.number() => return Err(no_page()),
        page => page?,
    };
    let (view, missing_shards) = (session.view()?, page.missing_shards());
    let items = page.value.entries.into_iter().filter_map(|entry| T::new(entry, &view)).collect();
    Ok(Answer(Page { missing_shards, ..Page::new(items, page.value.next) }))
}

/// The conditions of a deletion.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Conditions {
    /// Deletes a queue only if it has no messages.
    #[param(required = false)]
    if_empty: bool,
    /// Deletes a queue only if it has no consumers, or an exchange only if it has no bindings.
    #[param(required = false)]
    if_unused: bool,
}

async fn delete(
    caller: &Caller,
    what: Resource<'_>,
    Conditions { if_empty, if_unused }: Conditions,
) -> Result<StatusCode, Problem> {
    ask(caller, AdminRequest::Delete { what, if_empty, if_unused }).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn item(session: &mut courant::Session, what: Resource<'_>) -> Result<Item, Problem> {
    match session.admin(AdminRequest::Show(what)).await? {
        AdminAnswer::Shown(item) => Ok(*item),
        _ => Err(Refusal::Closing.into()),
    }
}

async fn show<T: Listed>(caller: &Caller, what: Resource<'_>) -> Result<Answer<T>, Problem> {
    let mut session = caller.session()?;
    let item = item(&mut session, what).await?;
    let entry = session.describe(item).await?;
    Ok(Answer(T::new(entry, &session.view()?).ok_or(Refusal::Closing)?))
}

/// The definition of an exchange.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewExchange {
    /// The exchange type.
    #[serde(alias = "type")]
    #[schema(required = false)]
    kind: Kind,
    /// If true, only other exchanges can route messages to this exchange.
    #[schema(required = false)]
    internal: bool,
    /// If true, the exchange is deleted when its last binding is removed.
    #[schema(required = false)]
    auto_delete: bool,
    #[schema(schema_with = schema::alternate, required = false)]
    alternate: Option<String>,
}

/// A binding to create or delete.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewBinding {
    #[schema(schema_with = schema::source)]
    from: String,
    #[schema(schema_with = schema::place)]
    to: String,
    /// Selects the messages to route. The default is an empty binding key.
    #[serde(default)]
    #[schema(required = false)]
    rule: Rule,
}

async fn bind(caller: &Caller, binding: NewBinding, is_made: bool) -> Result<StatusCode, Problem> {
    let resource = |text| -> Result<_, Problem> {
        Ok(match destination(text, "")? {
            Destination::Queue(name) => Resource::Queue(name),
            Destination::Topic(name) => Resource::Topic(name),
            Destination::Exchange(name, _) => Resource::Exchange(name),
        })
    };
    let rule = binding.rule.into();
    let (from, to, rule) = (resource(&binding.from)?, resource(&binding.to)?, input::rule(&rule)?);
    let request = if is_made {
        AdminRequest::Bind(from, to, rule)
    } else {
        AdminRequest::Unbind(from, to, rule)
    };
    ask(caller, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The queue that was created.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Named {
    /// The name of the queue.
    name: String,
}

/// The result of a purge.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Purged {
    /// The number of messages that were removed.
    messages: u64,
}

/// Validates the `count` parameter.
pub(crate) fn count(wanted: Option<usize>) -> Result<Option<usize>, Problem> {
    Ok(input::count(wanted)?)
}

pub(crate) fn no_page() -> Problem {
    let detail = "this list has no such page; set after to the next value of the previous page";
    Problem::bad(detail).with(StatusCode::NOT_FOUND)
}

/// List exchanges and topics
#[utoipa::path(
    get, path = "/v1/exchanges", tag = "exchanges",
    params(Place),
    responses((status = 200, body = Page<Exchange>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_exchanges(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<model::Exchange>>, Problem> {
    list(&caller, Collection::Exchanges, &place).await
}

/// List bindings
#[utoipa::path(
    get, path = "/v1/bindings", tag = "exchanges",
    params(Place),
    responses((status = 200, body = Page<Binding>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_bindings(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<model::Binding>>, Problem> {
    list(&caller, Collection::Bindings, &place).await
}

/// List sessions
///
/// The list is empty without the inspect permission for the whole namespace.
#[utoipa::path(
    get, path = "/v1/sessions", tag = "overview",
    params(Place),
    responses((status = 200, body = Page<Session>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_sessions(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<model::Session>>, Problem> {
    list(&caller, Collection::Sessions, &place).await
}

/// List consumers
#[utoipa::path(
    get, path = "/v1/subscriptions", tag = "overview",
    params(Place),
    responses((status = 200, body = Page<Consumer>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_subscriptions(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<model::Consumer>>, Problem> {
    list(&caller, Collection::Subscriptions, &place).await
}

/// List background jobs
///
/// Returns the jobs that are running, which are purges and redrives, with their progress.
#[utoipa::path(
    get, path = "/v1/workers", tag = "overview",
    params(Place),
    responses((status = 200, body = Page<Worker>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_workers(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<model::Worker>>, Problem> {
    list(&caller, Collection::Workers, &place).await
}

/// List namespaces
#[utoipa::path(
    get, path = "/v1/namespaces", tag = "namespaces",
    params(Place),
    responses((status = 200, body = Page<Namespace>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_namespaces(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<model::Namespace>>, Problem> {
    list(&caller, Collection::Namespaces, &place).await
}

/// Create a namespace
///
/// The request also succeeds if the namespace already exists.
#[utoipa::path(
    put, path = "/v1/namespaces/{namespace}", tag = "namespaces",
    params(("namespace" = String, Path, description = "Name of the namespace")),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn make_namespace(
    caller: Caller,
    Path(namespace): Path<String>,
) -> Result<StatusCode, Problem> {
    ask(&caller, AdminRequest::DeclareNamespace(&namespace)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Create a queue with a generated name
#[utoipa::path(
    post, path = "/v1/queues", tag = "queues",
    request_body = Policies,
    responses((status = 201, body = Named), (status = "default", response = Refusals))
)]
pub(crate) async fn make_some_queue(
    caller: Caller,
    Json(policies): Json<Policies>,
) -> Result<(StatusCode, Answer<Named>), Problem> {
    match ask(&caller, AdminRequest::DeclareQueue("", policies.read()?)).await? {
        AdminAnswer::Named(name) => Ok((StatusCode::CREATED, Answer(Named { name }))),
        _ => Err(Refusal::Closing.into()),
    }
}

/// Create a queue
///
/// The request also succeeds if the queue already exists with the same settings. If its settings
/// differ, the request fails with status 409.
#[utoipa::path(
    put, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    request_body = Policies,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn make_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Json(policies): Json<Policies>,
) -> Result<StatusCode, Problem> {
    ask(&caller, AdminRequest::DeclareQueue(&queue, policies.read()?)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Change the settings of a queue
///
/// Omitted settings keep their values. Null resets a setting to its default. The queue keeps its
/// messages and consumers.
#[utoipa::path(
    patch, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    request_body = Policies,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn change_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Json(policies): Json<Policies>,
) -> Result<StatusCode, Problem> {
    ask(&caller, AdminRequest::ChangeQueue(&queue, policies.changes()?)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Get a queue
///
/// Returns the queue's message counts, rates and settings.
#[utoipa::path(
    get, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = Queue), (status = "default", response = Refusals))
)]
pub(crate) async fn queue(
    caller: Caller,
    Path(queue): Path<String>,
) -> Result<Answer<model::Queue>, Problem> {
    show(&caller, Resource::Queue(&queue)).await
}

/// Delete a queue
///
/// The queue's messages are deleted with it.
#[utoipa::path(
    delete, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue"), Conditions),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn delete_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Query(conditions): Query<Conditions>,
) -> Result<StatusCode, Problem> {
    delete(&caller, Resource::Queue(&queue), conditions).await
}

/// Purge a queue
///
/// Deletes all ready messages. Unacked messages are not affected.
#[utoipa::path(
    delete, path = "/v1/queues/{queue}/messages", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = Purged), (status = "default", response = Refusals))
)]
pub(crate) async fn purge(
    caller: Caller,
    Path(queue): Path<String>,
) -> Result<Answer<Purged>, Problem> {
    match ask(&caller, AdminRequest::Purge(&queue)).await? {
        AdminAnswer::Purged(messages) => Ok(Answer(Purged { messages })),
        _ => Err(Refusal::Closing.into()),
    }
}

/// Create an exchange
///
/// The request also succeeds if the exchange already exists with the same definition. If its
/// definition differs, the request fails with status 409.
#[utoipa::path(
    put, path = "/v1/exchanges/{exchange}", tag = "exchanges",
    params(("exchange" = String, Path, description = "Name of the exchange")),
    request_body = NewExchange,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn make_exchange(
    caller: Caller,
    Path(exchange): Path<String>,
    Json(new): Json<NewExchange>,
) -> Result<StatusCode, Problem> {
    let options = ExchangeOptions {
        kind: new.kind.into(),
        is_internal: new.internal,
        auto_delete: new.auto_delete,
        alternate: new.alternate.as_deref(),
    };
    ask(&caller, AdminRequest::DeclareExchange(&exchange, options)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Get an exchange
#[utoipa::path(
    get, path = "/v1/exchanges/{exchange}", tag = "exchanges",
    params(("exchange" = String, Path, description = "Name of the exchange")),
    responses((status = 200, body = Exchange), (status = "default", response = Refusals))
)]
pub(crate) async fn exchange(
    caller: Caller,
    Path(exchange): Path<String>,
) -> Result<Answer<model::Exchange>, Problem> {
    show(&caller, Resource::Exchange(&exchange)).await
}

/// Delete an exchange
///
/// The exchange's bindings are deleted with it.
#[utoipa::path(
    delete, path = "/v1/exchanges/{exchange}", tag = "exchanges",
    params(("exchange" = String, Path, description = "Name of the exchange"), Conditions),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn delete_exchange(
    caller: Caller,
    Path(exchange): Path<String>,
    Query(conditions): Query<Conditions>,
) -> Result<StatusCode, Problem> {
    delete(&caller, Resource::Exchange(&exchange), conditions).await
}

/// Create a topic
///
/// The request also succeeds if the topic already exists.
#[utoipa::path(
    put, path = "/v1/topics/{topic}", tag = "topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn make_topic(
    caller: Caller,
    Path(topic): Path<String>,
) -> Result<StatusCode, Problem> {
    let options = ExchangeOptions::of(ExchangeKind::Fanout);
    ask(&caller, AdminRequest::DeclareExchange(&topic, options)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Get a topic
#[utoipa::path(
    get, path = "/v1/topics/{topic}", tag = "topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses((status = 200, body = Exchange), (status = "default", response = Refusals))
)]
pub(crate) async fn topic(
    caller: Caller,
    Path(topic): Path<String>,
) -> Result<Answer<model::Exchange>, Problem> {
    show(&caller, Resource::Topic(&topic)).await
}

/// Delete a topic
///
/// Its durable subscribers keep the messages that they have already received.
#[utoipa::path(
    delete, path = "/v1/topics/{topic}", tag = "topics",
    params(("topic" = String, Path, description = "Name of the topic"), Conditions),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn delete_topic(
    caller: Caller,
    Path(topic): Path<String>,
    Query(conditions): Query<Conditions>,
) -> Result<StatusCode, Problem> {
    delete(&caller, Resource::Topic(&topic), conditions).await
}

/// Create a durable subscriber
///
/// A durable subscriber has its own queue, which collects the topic's messages even while no client
/// is connected. The body has the settings of that queue, and the response has its name.
#[utoipa::path(
    put, path = "/v1/topics/{topic}/subscribers/{subscriber}", tag = "topics",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("subscriber" = String, Path, description = "Name of the subscriber")
    ),
    request_body = Policies,
    responses((status = 200, body = Named), (status = "default", response = Refusals))
)]
pub(crate) async fn make_subscriber(
    caller: Caller,
    Path((topic, subscriber)): Path<(String, String)>,
    Json(policies): Json<Policies>,
) -> Result<Answer<Named>, Problem> {
    let request = AdminRequest::DeclareSubscriber(&topic, &subscriber, policies.read()?);
    ask(&caller, request).await?;
    Ok(Answer(Named { name: subscriber_queue(&topic, &subscriber) }))
}

/// Get the queue of a durable subscriber
#[utoipa::path(
    get, path = "/v1/topics/{topic}/subscribers/{subscriber}", tag = "topics",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("subscriber" = String, Path, description = "Name of the subscriber")
    ),
    responses((status = 200, body = Queue), (status = "default", response = Refusals))
)]
pub(crate) async fn subscriber(
    caller: Caller,
    Path((topic, subscriber)): Path<(String, String)>,
) -> Result<Answer<model::Queue>, Problem> {
    show(&caller, Resource::Subscriber(&topic, &subscriber)).await
}

/// Delete a durable subscriber
///
/// The subscriber's queued messages are deleted with it.
#[utoipa::path(
    delete, path = "/v1/topics/{topic}/subscribers/{subscriber}", tag = "topics",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("subscriber" = String, Path, description = "Name of the subscriber"),
        Conditions
    ),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn delete_subscriber(
    caller: Caller,
    Path((topic, subscriber)): Path<(String, String)>,
    Query(conditions): Query<Conditions>,
) -> Result<StatusCode, Problem> {
    delete(&caller, Resource::Subscriber(&topic, &subscriber), conditions).await
}

/// Create a binding
///
/// A binding routes messages from an exchange or topic to a queue or to another exchange.
#[utoipa::path(
    post, path = "/v1/bind", tag = "exchanges",
    request_body = NewBinding,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn make_binding(
    caller: Caller,
    Json(binding): Json<NewBinding>,
) -> Result<StatusCode, Problem> {
    bind(&caller, binding, true).await
}

/// Delete a binding
#[utoipa::path(
    post, path = "/v1/unbind", tag = "exchanges",
    request_body = NewBinding,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn end_binding(
    caller: Caller,
    Json(binding): Json<NewBinding>,
) -> Result<StatusCode, Problem> {
    bind(&caller, binding, false).await
}

/// Get the broker's counters
///
/// Returns the counters by name. They start at zero when the broker starts. In a cluster with
/// several shards, they are the sums of all shards, and the request fails if one does not respond.
#[utoipa::path(
    get, path = "/v1/stats", tag = "overview",
    responses(
        (status = 200, body = BTreeMap<String, u64>),
        (status = "default", response = Refusals)
    )
)]
pub(crate) async fn stats(caller: Caller) -> Result<Answer<BTreeMap<String, u64>>, Problem> {
    match ask(&caller, AdminRequest::Stats).await? {
        AdminAnswer::Stats(stats) => {
            Ok(Answer(stats.iter().map(|(name, value)| (name.to_owned(), value)).collect()))
        }
        _ => Err(Refusal::Closing.into()),
    }
}
