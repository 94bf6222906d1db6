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
use courant::{
    AdminAnswer, AdminRequest, Collection, Destination, Died, ExchangeKind, ExchangeOptions,
    ListRequest, Refusal, Resource, subscriber_queue,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

pub(crate) async fn ask(
    caller: &Caller,
    request: AdminRequest<'_>,
) -> Result<AdminAnswer, Problem> {
    Ok(caller.session()?.admin(request).await?)
}

/// Where a list begins, and how long it is.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Place {
    /// `next` of the page before.
    #[param(nullable = false)]
    pub(crate) after: Option<String>,
    /// At most how many.
    #[param(nullable = false, minimum = 1, maximum = 1000, default = 100)]
    pub(crate) count: Option<usize>,
    /// Only those of this `queue:NAME` or `exchange:NAME`; for bindings and subscriptions.
    #[param(schema_with = schema::place, required = false)]
    pub(crate) of: Option<String>,
    #[serde(skip)]
    #[param(ignore)]
    pub(crate) internal: bool,
}

/// A part of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Page<T> {
    /// In order of their names; fewer than were asked for does not mean that it is the last page.
    pub(crate) items: Vec<T>,
    /// Where the next page begins; none after the last.
    pub(crate) next: Option<String>,
    /// How many there are on all pages, where something is searched or sorted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) total: Option<usize>,
}

pub(crate) async fn list<T: Listed>(
    caller: &Caller,
    what: Collection,
    place: &Place,
) -> Result<Answer<Page<T>>, Problem> {
    list_of(caller, what, place, None).await
}

/// The same; of messages perhaps only dead letters that died so.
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
    let page = match ask(caller, AdminRequest::List(wanted)).await {
        Ok(AdminAnswer::Listed(page)) => page,
        Ok(_) => return Err(Refusal::Closing.into()),
        Err(problem) if problem.number == Refusal::BadOption.number() => {
            return Err(no_page());
        }
        Err(problem) => return Err(problem),
    };
    let items = page.items.into_iter().filter_map(T::new).collect();
    Ok(Answer(Page { items, next: page.next, total: None }))
}

/// What to look at before something is deleted.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Conditions {
    /// Only if it holds no message.
    #[param(required = false)]
    if_empty: bool,
    /// Only if nobody uses it.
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

async fn show<T: Listed>(caller: &Caller, what: Resource<'_>) -> Result<Answer<T>, Problem> {
    let shown = match ask(caller, AdminRequest::Show(what)).await? {
        AdminAnswer::Shown(item) => T::new(*item),
        _ => None,
    };
    Ok(Answer(shown.ok_or(Refusal::Closing)?))
}

/// What an exchange is to be like.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewExchange {
    /// How it routes.
    #[schema(required = false)]
    kind: Kind,
    /// Only other exchanges can send to it.
    #[schema(required = false)]
    internal: bool,
    /// It goes with its last binding.
    #[schema(required = false)]
    auto_delete: bool,
    /// The exchange where messages go that find no other way.
    #[schema(schema_with = schema::alternate, required = false)]
    alternate: Option<String>,
}

/// A binding to be made or ended.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewBinding {
    /// `topic:NAME` or `exchange:NAME`.
    #[schema(schema_with = schema::source)]
    from: String,
    /// `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    #[schema(schema_with = schema::place)]
    to: String,
    /// Which messages it leads on; all with an empty key if it is not said.
    #[serde(default)]
    #[schema(required = false)]
    rule: Rule,
}

async fn bind(caller: &Caller, binding: &NewBinding, is_made: bool) -> Result<StatusCode, Problem> {
    let resource = |text| -> Result<_, Problem> {
        Ok(match destination(text, "")? {
            Destination::Queue(name) => Resource::Queue(name),
            Destination::Topic(name) => Resource::Topic(name),
            Destination::Exchange(name, _) => Resource::Exchange(name),
        })
    };
    let (from, to, rule) = (resource(&binding.from)?, resource(&binding.to)?, binding.rule.read()?);
    let request = if is_made {
        AdminRequest::Bind(from, to, rule)
    } else {
        AdminRequest::Unbind(from, to, rule)
    };
    ask(caller, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The name of a queue that the broker chose.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Named {
    /// The name.
    name: String,
}

/// How many messages were removed.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Purged {
    /// Their number.
    messages: u64,
}

/// Looks at how many somebody wants.
pub(crate) fn count(wanted: Option<usize>) -> Result<Option<usize>, Problem> {
    match wanted {
        Some(count) if !(1..=1000).contains(&count) => {
            Err(Problem::bad("count is a number from 1 to 1000"))
        }
        wanted => Ok(wanted),
    }
}

pub(crate) fn no_page() -> Problem {
    let detail = "after is `next` of the page before, and this list has no such page";
    Problem::bad(detail).with(StatusCode::NOT_FOUND)
}

/// List exchanges, topics among them
#[utoipa::path(
    get, path = "/v1/exchanges", tag = "lists",
    params(Place),
    responses((status = 200, body = Page<Exchange>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_exchanges(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Exchange>>, Problem> {
    let Answer(mut page) = list::<Exchange>(&caller, Collection::Exchanges, &place).await?;
    let session = caller.session()?;
    page.items.iter_mut().for_each(|exchange| exchange.add_policy(&session));
    Ok(Answer(page))
}

/// List bindings
#[utoipa::path(
    get, path = "/v1/bindings", tag = "lists",
    params(Place),
    responses((status = 200, body = Page<Binding>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_bindings(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Binding>>, Problem> {
    list(&caller, Collection::Bindings, &place).await
}

/// List sessions
#[utoipa::path(
    get, path = "/v1/sessions", tag = "lists",
    params(Place),
    responses((status = 200, body = Page<Session>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_sessions(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Session>>, Problem> {
    list(&caller, Collection::Sessions, &place).await
}

/// List subscriptions
#[utoipa::path(
    get, path = "/v1/subscriptions", tag = "lists",
    params(Place),
    responses((status = 200, body = Page<Consumer>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_subscriptions(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Consumer>>, Problem> {
    list(&caller, Collection::Subscriptions, &place).await
}

/// List work that the broker does in the background
#[utoipa::path(
    get, path = "/v1/workers", tag = "lists",
    params(Place),
    responses((status = 200, body = Page<Worker>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_workers(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Worker>>, Problem> {
    list(&caller, Collection::Workers, &place).await
}

/// List namespaces
#[utoipa::path(
    get, path = "/v1/namespaces", tag = "lists",
    params(Place),
    responses((status = 200, body = Page<Namespace>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_namespaces(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Namespace>>, Problem> {
    list(&caller, Collection::Namespaces, &place).await
}

/// Make a namespace, or see that it is there
#[utoipa::path(
    put, path = "/v1/namespaces/{namespace}", tag = "lists",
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

/// Make a queue whose name the broker chooses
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

/// Make a queue, or see that it is there like this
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

/// Change policies of a queue, in place
///
/// Those that are left out stay as they are; null stands for the usual value.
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

/// Show a queue: its messages, its policies, and what left it
#[utoipa::path(
    get, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = Queue), (status = "default", response = Refusals))
)]
pub(crate) async fn queue(
    caller: Caller,
    Path(queue): Path<String>,
) -> Result<Answer<Queue>, Problem> {
    let Answer(shown) = show::<Queue>(&caller, Resource::Queue(&queue)).await?;
    let session = caller.session()?;
    Ok(Answer(shown.seen_in(&session, &session.view()?)))
}

/// Delete a queue and what is in it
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

/// Remove all messages of a queue that wait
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

/// Make an exchange, or see that it is there like this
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

/// Show an exchange
#[utoipa::path(
    get, path = "/v1/exchanges/{exchange}", tag = "exchanges",
    params(("exchange" = String, Path, description = "Name of the exchange")),
    responses((status = 200, body = Exchange), (status = "default", response = Refusals))
)]
pub(crate) async fn exchange(
    caller: Caller,
    Path(exchange): Path<String>,
) -> Result<Answer<Exchange>, Problem> {
    let Answer(mut shown) = show::<Exchange>(&caller, Resource::Exchange(&exchange)).await?;
    shown.add_policy(&caller.session()?);
    Ok(Answer(shown))
}

/// Delete an exchange and its bindings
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

/// Make a topic, or see that it is there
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

/// Show a topic
#[utoipa::path(
    get, path = "/v1/topics/{topic}", tag = "topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses((status = 200, body = Exchange), (status = "default", response = Refusals))
)]
pub(crate) async fn topic(
    caller: Caller,
    Path(topic): Path<String>,
) -> Result<Answer<Exchange>, Problem> {
    show(&caller, Resource::Topic(&topic)).await
}

/// Delete a topic; its subscribers keep what they have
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

/// Make a subscriber of a topic, which gets its messages while it is away too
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

/// Show the queue of a subscriber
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
) -> Result<Answer<Queue>, Problem> {
    show(&caller, Resource::Subscriber(&topic, &subscriber)).await
}

/// Delete a subscriber and what waits for it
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

/// Make messages of an exchange or topic go on to a queue, or to another exchange
#[utoipa::path(
    post, path = "/v1/bind", tag = "exchanges",
    request_body = NewBinding,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn make_binding(
    caller: Caller,
    Json(binding): Json<NewBinding>,
) -> Result<StatusCode, Problem> {
    bind(&caller, &binding, true).await
}

/// End a binding
#[utoipa::path(
    post, path = "/v1/unbind", tag = "exchanges",
    request_body = NewBinding,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn end_binding(
    caller: Caller,
    Json(binding): Json<NewBinding>,
) -> Result<StatusCode, Problem> {
    bind(&caller, &binding, false).await
}

/// Counters of the broker since its start
#[utoipa::path(
    get, path = "/v1/stats", tag = "lists",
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
