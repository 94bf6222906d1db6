//! Registers the routes under `/v1`, and serves their `OpenAPI` document. The page at `/docs`,
//! which `dashboard.rs` serves, displays it.

use super::erased::erased;
use super::problem::{Problem, Refusals};
use super::{annotations, schema};
use crate::http::v1::websocket;
use axum::Router;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::routing::get;
use std::sync::LazyLock;
use utoipa::OpenApi;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{OpenApi as Document, Ref, RefOr, Required, Response};
use utoipa_axum::router::OpenApiRouter;

/// Returns a router with erased handlers. It uses the macro of `utoipa_axum` for each path.
macro_rules! routes {
    ($($($module:ident::$name:ident),+;)+) => {
        OpenApiRouter::new()$(.routes({
            // That macro looks for the description of a handler beside its name.
            $(#[allow(unused_imports, clippy::wildcard_imports)] use crate::http::v1::$module::*;)+
            $(let $name = erased!($name);)+
            utoipa_axum::routes!($($name),+)
        }))+
    };
}

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Courant",
        description = "Publish and consume messages, and manage queues, exchanges, policies and \
                       schedules.\n\n\
                       Percent-encode the names in paths: write a slash as `%2F`. Every route \
                       accepts `?namespace=NAME`, which is `/` by default. If the broker has \
                       users, send a password with Basic authentication or a token with Bearer \
                       authentication. An error response has a stable `number` and `name`, and a \
                       `detail` that suggests a fix."
    ),
    tags(
        (name = "messages", description = "Publish, claim, acknowledge and inspect messages."),
        (name = "queues", description = "Create, inspect, change and delete queues."),
        (name = "exchanges", description = "Route messages to queues with exchanges and bindings."),
        (name = "topics", description = "Deliver each message to every subscriber of a topic."),
        (name = "streams", description = "Receive messages as server-sent events."),
        (name = "dead letters", description = "Inspect and redrive messages that failed."),
        (name = "policies", description = "Apply settings to queues and exchanges by name."),
        (name = "schedules", description = "Publish messages at recurring times."),
        (name = "pushes", description = "Deliver the messages of a queue to a webhook."),
        (name = "namespaces", description = "Isolate applications, like AMQP virtual hosts."),
        (name = "users", description = "Manage users, their tokens, and roles."),
        (name = "overview", description = "Monitor the broker, its clients and its users."),
    ),
    security((), ("password" = []), ("token" = [])),
    components(schemas(Problem, courant::cluster::ClusterStatus), responses(Refusals))
)]
struct Api;

/// Adds the authentication schemes that every route accepts.
fn add_security(api: &mut Document) {
    let components = api.components.get_or_insert_default();
    for (name, way) in [("password", HttpAuthScheme::Basic), ("token", HttpAuthScheme::Bearer)] {
        components.add_security_scheme(name, SecurityScheme::Http(Http::new(way)));
    }
}

/// Adds the parameters, schemas and descriptions that all operations share.
fn complete(api: &mut Document) {
    for (path, item) in &mut api.paths.paths {
        let operations =
            [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
        for operation in operations.into_iter().flatten() {
            complete_one(path, operation);
        }
    }
}

/// The default tag is the path segment after `/v1`, and the default response has status 204.
fn complete_one(path: &str, operation: &mut Operation) {
    if operation.tags.as_ref().is_none_or(Vec::is_empty) {
        operation.tags = path.split('/').nth(2).map(|segment| vec![segment.to_owned()]);
    }
    if operation.responses.responses.is_empty() {
        operation.responses.responses.insert("204".to_owned(), Response::new("").into());
    }
    let error = Ref::from_response_name("Refusals").into();
    operation.responses.responses.insert("default".to_owned(), error);
    let parameters = operation.parameters.get_or_insert_default();
    for (index, name) in path.split(['{', '}']).skip(1).step_by(2).enumerate() {
        if !matches!(parameters.get(index), Some(RefOr::T(given)) if given.name == name) {
            let object = if name == "push" { "push subscription" } else { name };
            let parameter = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Path);
            let parameter = parameter.description(Some(format!("Name of the {object}")));
            parameters.insert(index, parameter.required(Required::True).build().into());
        }
    }
    for (status, answer) in &mut operation.responses.responses {
        if let RefOr::T(answer) = answer
            && answer.description.is_empty()
        {
            let description = match status.as_str() {
                "201" => "The object was created.",
                "204" => "The request succeeded. The response has no body.",
                _ => "The request succeeded.",
            };
            description.clone_into(&mut answer.description);
        }
    }
    for parameter in operation.parameters.iter_mut().flatten() {
        let RefOr::T(parameter) = parameter else { continue };
        parameter.schema = match (&parameter.parameter_in, &parameter.name[..]) {
            (ParameterIn::Path, "id") => Some(schema::id().into()),
            (ParameterIn::Path, _) => Some(schema::name().into()),
            (ParameterIn::Header, _) => {
                parameter.required = Required::False;
                Some(schema::id().into())
            }
            _ => continue,
        };
    }
    let namespace = ParameterBuilder::new()
        .name("namespace")
        .parameter_in(ParameterIn::Query)
        .description(Some("The namespace in which the request runs."))
        .schema(Some(schema::namespace()));
    operation.parameters.get_or_insert_default().push(namespace.build().into());
}

/// Returns the documented routes. Each line has the methods of one path.
fn documented_routes() -> OpenApiRouter {
    routes! {
        publish::many;
        publish::to_queue, queues::purge, browse::browse;
        publish::to_topic;
        publish::to_exchange;
        claim::claim_some;
        claim::settle_some;
        claim::acknowledge;
        commit::commit;
        search::list_queues, queues::make_some_queue;
        queues::queue, queues::make_queue, queues::change_queue, queues::delete_queue;
        browse::route;
        browse::move_messages;
        browse::explain;
        rewind::rewind;
        rewind::fork;
        exchanges::list_exchanges;
        exchanges::exchange, exchanges::make_exchange, exchanges::delete_exchange;
        exchanges::list_bindings;
        exchanges::make_binding;
        exchanges::end_binding;
        topics::topic, topics::make_topic, topics::delete_topic;
        topics::subscriber, topics::make_subscriber, topics::delete_subscriber;
        sse::of_topic;
        dead_letters::groups;
        dead_letters::redrive;
        policies::list_policies;
        policies::policy, policies::set_policy, policies::delete_policy;
        schedules::list_schedules;
        schedules::set_schedule, schedules::end_schedule;
        schedules::run_schedule;
        schedules::upcoming;
        pushes::list_pushes;
        pushes::show_push, pushes::set_push, pushes::delete_push;
        pushes::test_push;
        pushes::rotate_push;
        pushes::pause_push;
        pushes::resume_push;
        namespaces::list_namespaces;
        namespaces::make_namespace;
        connections::close_connection;
        connections::list_sessions;
        connections::list_subscriptions;
        connections::list_workers;
        cluster::cluster_status;
        cluster::lead_cluster;
        cluster::remove_cluster_node;
        cluster::add_cluster_shards;
        overview::users;
        users::show_user, users::set_user, users::delete_user;
        users::create_token;
        users::delete_token;
        users::list_roles;
        users::show_role, users::set_role, users::delete_role;
        overview::me;
        overview::overview;
        overview::stats;
        overview::history;
        overview::history_of_queue;
        admin::run_admin;
        sse::of_subscriber;
    }
}

/// The document as JSON. Few brokers are ever asked for it, so it is not written at startup.
static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut document =
        OpenApiRouter::with_openapi(Api::openapi()).merge(documented_routes()).into_openapi();
    add_security(&mut document);
    complete(&mut document);
    let mut json = serde_json::to_value(&document).unwrap_or_default();
    annotations::add(&mut json);
    json.to_string()
});

pub(crate) fn routes() -> Router {
    let kind = [(CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    Router::from(documented_routes())
        .route("/v1/ws", get(websocket::open))
        .route("/openapi.json", get(async move || (kind, DOCUMENT.as_str())))
}

#[cfg(test)]
mod tests {
    use utoipa::ToSchema as _;

    use crate::http::properties::PublishProperties;

    #[test]
    fn the_schema_of_publish_properties_keeps_its_released_name() {
        assert_eq!(PublishProperties::name(), "Said");
    }
}
