//! Registers the routes under `/v1`, and serves their `OpenAPI` description and a page that shows
//! it.

use super::problem::Problem;
use super::schema;
use crate::http::problem::Refusals;
use crate::http::v1::{
    browse, claim, commit, dead_letters, overview, policies, publish, resources, rewind, schedules,
    search, sse, websocket,
};
use axum::Router;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue};
use axum::routing::get;
use serde_json::json;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{OpenApi as Document, RefOr, Required};
use utoipa::{Modify, OpenApi};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The page that shows the document. It needs no network.
const PAGE: &str = include_str!("page.html");

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Courant",
        description = "Queues, topics and exchanges over HTTP. Names in paths are encoded as in \
                       any address: a slash as %2F. Every refusal has a number and a name, which \
                       docs/reference/errors.md explains."
    ),
    components(schemas(Problem), responses(Refusals)),
    modifiers(&Common)
)]
struct Api;

/// What every route takes: a credential, and a namespace.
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

/// Adds what every operation takes to those that were collected.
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
    for answer in operation.responses.responses.values_mut() {
        if let RefOr::T(answer) = answer
            && answer.description.is_empty()
        {
            "Done".clone_into(&mut answer.description);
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
        .description(Some("The namespace that it is about"))
        .schema(Some(schema::namespace()));
    operation.parameters.get_or_insert_default().push(namespace.build().into());
}

/// What the dashboard asks beside the rest.
fn for_people() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(browse::route))
        .routes(routes!(browse::move_messages))
        .routes(routes!(browse::explain))
        .routes(routes!(dead_letters::groups))
        .routes(routes!(dead_letters::redrive))
        .routes(routes!(overview::users))
        .routes(routes!(overview::me))
        .routes(routes!(overview::overview))
        .routes(routes!(resources::stats))
        .routes(routes!(overview::history))
        .routes(routes!(overview::history_of_queue))
}

/// What queues remember, and what schedules do.
fn of_memory() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(rewind::rewind))
        .routes(routes!(rewind::fork))
        .routes(routes!(schedules::list_schedules))
        .routes(routes!(schedules::set_schedule, schedules::end_schedule))
        .routes(routes!(schedules::run_schedule))
        .routes(routes!(schedules::upcoming))
        .routes(routes!(commit::commit))
}

/// Adds the rules that the library cannot express: a message has one payload and one time, and no
/// key if it goes to a queue.
fn add_exclusions(json: &mut serde_json::Value) {
    let there = json!({"not": {"type": "null"}});
    let both = |one: &str, other: &str| {
        let properties = json!({one: there, other: there});
        json!({"required": [one, other], "properties": properties})
    };
    let schemas = &mut json["components"]["schemas"];
    schemas["Said"]["not"] = both("delay", "deliver_at");
    schemas["Start"]["not"] = both("since", "message");
    schemas["NewFork"]["not"] = both("since", "message");
    let message = &mut schemas["NewMessage"];
    message["not"] = both("payload", "payload_base64");
    message["if"] = json!({"properties": {"to": {"pattern": "^queue:"}}});
    message["then"] = json!({"properties": {"key": {"maxLength": 0}}});
}

pub(crate) fn routes() -> Router {
    let (router, mut api) = OpenApiRouter::with_openapi(Api::openapi())
        .routes(routes!(publish::many))
        .routes(routes!(publish::to_queue, resources::purge, browse::browse))
        .routes(routes!(publish::to_topic))
        .routes(routes!(publish::to_exchange))
        .routes(routes!(claim::claim_some))
        .routes(routes!(claim::settle_some))
        .routes(routes!(claim::acknowledge))
        .routes(routes!(search::list_queues, resources::make_some_queue))
        .routes(routes!(
            resources::queue,
            resources::make_queue,
            resources::change_queue,
            resources::delete_queue
        ))
        .routes(routes!(resources::list_exchanges))
        .routes(routes!(resources::exchange, resources::make_exchange, resources::delete_exchange))
        .routes(routes!(resources::topic, resources::make_topic, resources::delete_topic))
        .routes(routes!(
            resources::subscriber,
            resources::make_subscriber,
            resources::delete_subscriber
        ))
        .routes(routes!(resources::list_bindings))
        .routes(routes!(resources::make_binding))
        .routes(routes!(resources::end_binding))
        .routes(routes!(resources::list_sessions))
        .routes(routes!(resources::list_subscriptions))
        .routes(routes!(resources::list_workers))
        .routes(routes!(resources::list_namespaces))
        .routes(routes!(resources::make_namespace))
        .routes(routes!(policies::list_policies))
        .routes(routes!(policies::policy, policies::set_policy, policies::delete_policy))
        .routes(routes!(sse::of_topic))
        .merge(
            OpenApiRouter::new().routes(routes!(sse::of_subscriber)).layer(axum::Extension(
                std::sync::Arc::new(super::v1::sent::SentEvents::default()),
            )),
        )
        .merge(for_people())
        .merge(of_memory())
        .split_for_parts();
    complete(&mut api);
    let mut json = serde_json::to_value(&api).unwrap_or_default();
    add_exclusions(&mut json);
    let json = json.to_string();
    let page = [
        (CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8")),
        (
            CONTENT_SECURITY_POLICY,
            HeaderValue::from_static(
                "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; \
                 connect-src 'self'; frame-ancestors 'none'",
            ),
        ),
    ];
    let kind = [(CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    router
        .route("/v1/ws", get(websocket::open))
        .route("/openapi.json", get(async move || (kind, json)))
        .route("/docs", get(async move || (page, PAGE)))
}

#[cfg(test)]
mod tests {
    use utoipa::ToSchema as _;

    use crate::http::message::PublishProperties;

    #[test]
    fn the_schema_of_publish_properties_keeps_its_released_name() {
        assert_eq!(PublishProperties::name(), "Said");
    }
}
