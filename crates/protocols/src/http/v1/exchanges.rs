//! Routes for exchanges and bindings.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::schema;
use crate::http::v1::queues::Conditions;
use crate::http::v1::reply::{Page, Place, Reply, list, run};
use courant_wire::admin::{
    self as model, Binding, Collection, Exchange, ExchangeKind, ExchangeWith, Ordered, Request,
    Rule,
};
use serde::Deserialize;
use utoipa::ToSchema;

/// The definition of an exchange.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewExchange {
    /// The exchange type.
    #[serde(alias = "type")]
    kind: ExchangeKind,
    /// If true, only other exchanges can route messages to this exchange.
    internal: bool,
    /// If true, the exchange is deleted when its last binding is removed.
    auto_delete: bool,
    #[schema(schema_with = schema::alternate)]
    alternate: Option<String>,
    /// If true, a delayed message is routed only when it is due.
    delayed: bool,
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
    rule: Rule,
}

/// Sorts the headers of a rule, and keeps the last value of a repeated one.
fn sorted(mut rule: Rule) -> Rule {
    rule.headers.iter_mut().for_each(Ordered::sort);
    rule
}

/// List exchanges and topics
#[utoipa::path(
    get, path = "/v1/exchanges", params(Place), responses((status = 200, body = Page<Exchange>))
)]
pub(crate) async fn list_exchanges(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Exchanges, place).await
}

/// Create an exchange
///
/// The request also succeeds if the exchange already exists with the same definition. If its
/// definition differs, the request fails with status 409.
#[utoipa::path(put, path = "/v1/exchanges/{exchange}", request_body = NewExchange)]
pub(crate) async fn make_exchange(
    caller: Caller,
    Path(name): Path<String>,
    Json(body): Json<NewExchange>,
) -> Reply {
    let NewExchange { kind, internal, auto_delete, alternate, delayed } = body;
    let new = model::NewExchange { name, kind, internal, auto_delete, alternate };
    if !delayed {
        return run(&caller, Request::DeclareExchange(new)).await;
    }
    let mut new = ExchangeWith::new(new);
    new.delayed = delayed;
    run(&caller, Request::DeclareExchangeWith(new.into())).await
}

/// Get an exchange
#[utoipa::path(get, path = "/v1/exchanges/{exchange}", responses((status = 200, body = Exchange)))]
pub(crate) async fn exchange(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::Show { target: format!("exchange:{name}"), subscriber: None }).await
}

/// Delete an exchange
///
/// The exchange's bindings are deleted with it.
#[utoipa::path(delete, path = "/v1/exchanges/{exchange}", params(Conditions))]
pub(crate) async fn delete_exchange(
    caller: Caller,
    Path(name): Path<String>,
    Query(conditions): Query<Conditions>,
) -> Reply {
    run(&caller, conditions.delete(format!("exchange:{name}"), None)).await
}

/// List bindings
#[utoipa::path(
    get, path = "/v1/bindings", tag = "exchanges", params(Place),
    responses((status = 200, body = Page<Binding>))
)]
pub(crate) async fn list_bindings(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Bindings, place).await
}

/// Create a binding
///
/// A binding routes messages from an exchange or topic to a queue or to another exchange.
#[utoipa::path(post, path = "/v1/bind", tag = "exchanges", request_body = NewBinding)]
pub(crate) async fn make_binding(caller: Caller, Json(body): Json<NewBinding>) -> Reply {
    run(&caller, Request::Bind { from: body.from, to: body.to, rule: sorted(body.rule) }).await
}

/// Delete a binding
#[utoipa::path(post, path = "/v1/unbind", tag = "exchanges", request_body = NewBinding)]
pub(crate) async fn end_binding(caller: Caller, Json(body): Json<NewBinding>) -> Reply {
    run(&caller, Request::Unbind { from: body.from, to: body.to, rule: sorted(body.rule) }).await
}
