//! Registers the routes under `/v1`, and serves their `OpenAPI` document. The page at `/docs`,
//! which `dashboard.rs` serves, displays it.

use super::erased::erased;
use super::problem::Problem;
use super::{annotations, schema};
use crate::http::problem::Refusals;
use crate::http::v1::websocket;
use axum::Router;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::routing::get;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{OpenApi as Document, RefOr, Required};
use utoipa::{Modify, OpenApi};
use utoipa_axum::router::OpenApiRouter;

/// Like the macro of `utoipa_axum`, but with erased handlers.
macro_rules! routes {
    ($($module:ident::$name:ident),+) => {{
        // That macro looks for the description of a handler beside its name.
        $(#[allow(unused_imports, clippy::wildcard_imports)] use crate::http::v1::$module::*;)+
        $(let $name = erased!($name);)+
        utoipa_axum::routes!($($name),+)
    }};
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
        (name = "overview", description = "Monitor the broker, its clients and its users."),
    ),
    components(schemas(Problem, courant::cluster::ClusterStatus), responses(Refusals)),
    modifiers(&Common)
)]
struct Api;

/// Adds the authentication schemes that every route accepts.
struct Common;

impl Modify for Common {
    fn modify(&self, api: &mut Document) {
        let components = api.components.get_or_insert_default();
        let ways = [("password", HttpAuthScheme::Basic), ("token", HttpAuthScheme::Bearer)];
        for (name, way) in ways {
            let scheme = SecurityScheme::Http(Http::new(way));
            components.add_security_scheme(name, scheme);
        }
        let none: [&str; 0] = [];
        api.security = Some(vec![
            SecurityRequirement::default(),
            SecurityRequirement::new("password", none),
            SecurityRequirement::new("token", none),
        ]);
    }
}

/// Adds the parameters, schemas and descriptions that all operations share.
fn complete(api: &mut Document) {
    for item in api.paths.paths.values_mut() {
        let operations =
            [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
        for operation in operations.into_iter().flatten() {
            complete_one(operation);
        }
    }
}

fn complete_one(operation: &mut Operation) {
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

/// Returns the routes for monitoring and troubleshooting.
fn monitoring_routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(browse::route))
        .routes(routes!(browse::move_messages))
        .routes(routes!(browse::explain))
        .routes(routes!(dead_letters::groups))
        .routes(routes!(dead_letters::redrive))
        .routes(routes!(connections::close_connection))
        .routes(routes!(cluster::cluster_status))
        .routes(routes!(cluster::lead_cluster))
        .routes(routes!(cluster::remove_cluster_node))
        .routes(routes!(overview::users))
        .routes(routes!(overview::me))
        .routes(routes!(overview::overview))
        .routes(routes!(overview::stats))
        .routes(routes!(admin::run_admin))
        .routes(routes!(overview::history))
        .routes(routes!(overview::history_of_queue))
}

/// Returns the routes for rewinds, forks, schedules and transactions.
fn replay_and_schedule_routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(rewind::rewind))
        .routes(routes!(rewind::fork))
        .routes(routes!(schedules::list_schedules))
        .routes(routes!(schedules::set_schedule, schedules::end_schedule))
        .routes(routes!(schedules::run_schedule))
        .routes(routes!(schedules::upcoming))
        .routes(routes!(commit::commit))
}

/// Returns the routes for push subscriptions.
fn push_routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(pushes::list_pushes))
        .routes(routes!(pushes::show_push, pushes::set_push, pushes::delete_push))
        .routes(routes!(pushes::test_push))
        .routes(routes!(pushes::rotate_push))
        .routes(routes!(pushes::pause_push))
        .routes(routes!(pushes::resume_push))
}

pub(crate) fn routes() -> Router {
    let (router, mut api) = OpenApiRouter::with_openapi(Api::openapi())
        .routes(routes!(publish::many))
        .routes(routes!(publish::to_queue, queues::purge, browse::browse))
        .routes(routes!(publish::to_topic))
        .routes(routes!(publish::to_exchange))
        .routes(routes!(claim::claim_some))
        .routes(routes!(claim::settle_some))
        .routes(routes!(claim::acknowledge))
        .routes(routes!(search::list_queues, queues::make_some_queue))
        .routes(routes!(
            queues::queue,
            queues::make_queue,
            queues::change_queue,
            queues::delete_queue
        ))
        .routes(routes!(exchanges::list_exchanges))
        .routes(routes!(exchanges::exchange, exchanges::make_exchange, exchanges::delete_exchange))
        .routes(routes!(topics::topic, topics::make_topic, topics::delete_topic))
        .routes(routes!(topics::subscriber, topics::make_subscriber, topics::delete_subscriber))
        .routes(routes!(exchanges::list_bindings))
        .routes(routes!(exchanges::make_binding))
        .routes(routes!(exchanges::end_binding))
        .routes(routes!(connections::list_sessions))
        .routes(routes!(connections::list_subscriptions))
        .routes(routes!(connections::list_workers))
        .routes(routes!(namespaces::list_namespaces))
        .routes(routes!(namespaces::make_namespace))
        .routes(routes!(policies::list_policies))
        .routes(routes!(policies::policy, policies::set_policy, policies::delete_policy))
        .routes(routes!(sse::of_topic))
        .merge(
            OpenApiRouter::new().routes(routes!(sse::of_subscriber)).layer(axum::Extension(
                std::sync::Arc::new(super::v1::sent::SentEvents::default()),
            )),
        )
        .merge(monitoring_routes())
        .merge(replay_and_schedule_routes())
        .merge(push_routes())
        .split_for_parts();
    complete(&mut api);
    let mut json = serde_json::to_value(&api).unwrap_or_default();
    annotations::add(&mut json);
    let json = json.to_string();
    let kind = [(CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    router
        .route("/v1/ws", get(websocket::open))
        .route("/openapi.json", get(async move || (kind, json)))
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
