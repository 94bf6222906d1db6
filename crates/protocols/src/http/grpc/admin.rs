//! The administrative methods. Each becomes one request of the admin model in `courant_wire`.

use super::claim::check_queue;
use super::{Reply, pb};
use crate::http::caller::Caller;
use crate::http::problem::Problem;
use crate::http::v1::settings::reject_exclusive;
use courant_wire::admin::{
    Answer, Collection, ExchangeKind, List, NewExchange, Request, Rule, Settings,
};
use pb::declare_request::{Exchange, Object};
use prost_types::Struct;
use prost_types::value::Kind;
use serde_json::Value as Json;

async fn run(caller: &Caller, request: Request) -> Result<Answer, Problem> {
    Ok(caller.session().await?.execute(&request).await?)
}

/// Protobuf does not distinguish an empty string from a missing one.
fn given(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(super) async fn declare(
    caller: &Caller,
    request: pb::DeclareRequest,
) -> Reply<pb::DeclareResponse> {
    let request = match request.object {
        Some(Object::Queue(it)) => {
            Request::DeclareQueue { name: it.name, settings: settings(it.settings)? }
        }
        Some(Object::Topic(it)) => Request::DeclareTopic { name: it.name },
        Some(Object::Exchange(it)) => Request::DeclareExchange(exchange(it)?),
        Some(Object::Subscriber(it)) => {
            let settings = settings(it.settings)?;
            Request::DeclareSubscriber { topic: it.topic, name: it.name, settings }
        }
        Some(Object::Namespace(it)) => Request::DeclareNamespace { name: it.name },
        None => {
            return Err(Problem::bad(
                "the request has no object; set queue, topic, exchange, subscriber or namespace",
            ));
        }
    };
    Ok(match run(caller, request).await? {
        Answer::Named { name } => pb::DeclareResponse { queue: name },
        _ => pb::DeclareResponse::default(),
    })
}

fn settings(fields: Option<Struct>) -> Result<Settings, Problem> {
    let settings = fields.map_or_default(to_object);
    reject_exclusive(&settings)?;
    Ok(settings)
}

fn exchange(new: Exchange) -> Result<NewExchange, Problem> {
    let Exchange { name, r#type: number, internal, auto_delete, alternate } = new;
    let kind = match pb::ExchangeType::try_from(number) {
        Ok(pb::ExchangeType::Unspecified | pb::ExchangeType::Direct) => ExchangeKind::Direct,
        Ok(pb::ExchangeType::Fanout) => ExchangeKind::Fanout,
        Ok(pb::ExchangeType::Topic) => ExchangeKind::Topic,
        Ok(pb::ExchangeType::Headers) => ExchangeKind::Headers,
        Ok(pb::ExchangeType::Hash) => ExchangeKind::Hash,
        Err(_) => return Err(Problem::bad(format!("type must be from 0 to 5, not {number}"))),
    };
    Ok(NewExchange { name, kind, internal, auto_delete, alternate: given(alternate) })
}

pub(super) async fn delete(
    caller: &Caller,
    request: pb::DeleteRequest,
) -> Reply<pb::DeleteResponse> {
    let pb::DeleteRequest { target, subscriber, if_empty, if_unused } = request;
    let subscriber = given(subscriber);
    run(caller, Request::Delete { target, subscriber, if_empty, if_unused }).await?;
    Ok(pb::DeleteResponse {})
}

pub(super) async fn bind(caller: &Caller, it: pb::BindRequest) -> Reply<pb::BindResponse> {
    run(caller, Request::Bind { from: it.source, to: it.destination, rule: rule(it.rule) }).await?;
    Ok(pb::BindResponse {})
}

pub(super) async fn unbind(caller: &Caller, it: pb::UnbindRequest) -> Reply<pb::UnbindResponse> {
    let rule = rule(it.rule);
    run(caller, Request::Unbind { from: it.source, to: it.destination, rule }).await?;
    Ok(pb::UnbindResponse {})
}

fn rule(rule: Option<pb::BindingRule>) -> Rule {
    let pb::BindingRule { key, weight, headers, match_any } = rule.unwrap_or_default();
    Rule {
        key: given(key),
        weight: (weight > 0).then_some(weight),
        headers: headers.map(|headers| to_object(headers).into_iter().collect()),
        mode: match_any.then(|| "any".to_owned()),
    }
}

pub(super) async fn purge(caller: &Caller, request: pb::PurgeRequest) -> Reply<pb::PurgeResponse> {
    check_queue(&request.queue)?;
    Ok(match run(caller, Request::Purge { queue: request.queue }).await? {
        Answer::Count { messages } => pb::PurgeResponse { messages },
        _ => pb::PurgeResponse::default(),
    })
}

pub(super) async fn list(caller: &Caller, request: pb::ListRequest) -> Reply<pb::ListResponse> {
    let pb::ListRequest { what, of, after, count } = request;
    let list = List {
        what: collection(&what)?,
        of: given(of),
        after: given(after),
        count: (count > 0).then_some(count as usize),
        ..List::default()
    };
    let mut page = fields_of(&run(caller, Request::List(list)).await?);
    let next = page.get("next").and_then(Json::as_str).map(str::to_owned);
    let items = page.get_mut("items").and_then(Json::as_array_mut).into_iter().flatten();
    let items = items.filter_map(Json::as_object_mut).map(std::mem::take).map(to_struct);
    Ok(pb::ListResponse { items: items.collect(), next })
}

fn collection(what: &str) -> Result<Collection, Problem> {
    if what.is_empty() {
        return Ok(Collection::default());
    }
    serde_json::from_value(what.into()).map_err(|_| {
        Problem::bad(format!(
            "cannot list {what:?}; set what to queues, exchanges, bindings, subscriptions, \
             sessions, workers, namespaces, schedules, policies or messages"
        ))
    })
}

pub(super) async fn stats(caller: &Caller, request: pb::StatsRequest) -> Reply<pb::StatsResponse> {
    let request = match given(request.target) {
        Some(target) => Request::Show { target, subscriber: given(request.subscriber) },
        None => Request::Stats,
    };
    Ok(match run(caller, request).await? {
        Answer::Stats { counters } => {
            let counters = counters.iter().map(|(name, value)| (name.to_owned(), *value)).collect();
            pb::StatsResponse { counters, state: None }
        }
        other => {
            pb::StatsResponse { state: Some(to_struct(fields_of(&other))), ..Default::default() }
        }
    })
}

pub(super) async fn explain(
    caller: &Caller,
    request: pb::ExplainRequest,
) -> Reply<pb::ExplainResponse> {
    let pb::ExplainRequest { target, message_id, routing_key } = request;
    let request = Request::Explain { target, message: given(message_id), key: routing_key };
    let Answer::Findings { findings } = run(caller, request).await? else {
        return Ok(pb::ExplainResponse::default());
    };
    let findings = findings
        .into_iter()
        .map(|it| pb::explain_response::Finding { sentence: it.sentence, command: it.command });
    Ok(pb::ExplainResponse { findings: findings.collect() })
}

fn fields_of(answer: &Answer) -> Settings {
    match serde_json::to_value(answer) {
        Ok(Json::Object(fields)) => fields,
        _ => Settings::new(),
    }
}

fn to_object(from: Struct) -> Settings {
    from.fields.into_iter().map(|(name, value)| (name, to_json(value))).collect()
}

fn to_json(value: prost_types::Value) -> Json {
    match value.kind {
        None | Some(Kind::NullValue(_)) => Json::Null,
        // A `Struct` has only floating-point numbers, but a binding must match integer headers.
        Some(Kind::NumberValue(number)) => {
            number.to_string().parse::<i64>().map_or_else(|_| number.into(), Json::from)
        }
        Some(Kind::StringValue(text)) => Json::String(text),
        Some(Kind::BoolValue(value)) => Json::Bool(value),
        Some(Kind::StructValue(fields)) => Json::Object(to_object(fields)),
        Some(Kind::ListValue(list)) => list.values.into_iter().map(to_json).collect(),
    }
}

fn to_struct(from: Settings) -> Struct {
    Struct { fields: from.into_iter().map(|(name, value)| (name, to_value(value))).collect() }
}

fn to_value(json: Json) -> prost_types::Value {
    match json {
        Json::Null => Kind::NullValue(0).into(),
        Json::Bool(value) => value.into(),
        Json::Number(number) => number.as_f64().unwrap_or_default().into(),
        Json::String(text) => text.into(),
        Json::Array(items) => items.into_iter().map(to_value).collect::<Vec<_>>().into(),
        Json::Object(fields) => Kind::StructValue(to_struct(fields)).into(),
    }
}
