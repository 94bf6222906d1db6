//! The `RabbitMQ` management API, as described in `docs/reference/protocols/rabbitmq-api.md`.
//!
//! Virtual hosts are namespaces. Every operation uses a session of the caller, so permissions apply
//! as on any other protocol. `listing.rs` pages, sorts and filters lists, `fields.rs` reads request
//! bodies, and `error.rs` gives errors the form that `RabbitMQ`'s tools expect. `translate.rs` and
//! `properties.rs` convert to and from AMQP. Each of the other files serves one type of object.

mod bindings;
mod connections;
mod definitions;
mod error;
mod exchanges;
mod fields;
mod health;
mod limits;
mod listing;
mod members;
mod messages;
mod node;
mod policies;
pub(crate) mod probes;
mod properties;
mod queues;
mod translate;
mod user_limits;
mod users;
mod vhosts;

use std::sync::Arc;

use axum::routing::{delete, get, post, put};
use axum::{Extension, Router};

use crate::http::erased::erased;
use crate::net::acceptor::Port;

pub(crate) use error::translate as translate_error;

/// A port that the broker listens on.
#[derive(Debug)]
pub(crate) struct Listener {
    /// `amqp`, `mqtt`, `http` or `courant`.
    pub(crate) protocol: &'static str,
    pub(crate) port: u16,
    /// One permit for each further connection that it accepts.
    permits: Arc<tokio::sync::Semaphore>,
}

impl Listener {
    pub(crate) fn new(protocol: &'static str, port: u16, state: &Port) -> Self {
        Self { protocol, port, permits: Arc::clone(&state.permits) }
    }
}

/// The header in which a node that forwards a request states its own address.
pub(crate) const ADDRESSED_NODE: &str = "courant-addressed-node";
/// The version of `RabbitMQ` that the API reports.
const VERSION: &str = "3.13.7";

type Answer = Result<axum::Json<serde_json::Value>, crate::http::problem::Problem>;
type Reply = Result<axum::response::Response, crate::http::problem::Problem>;
type Status = Result<axum::http::StatusCode, crate::http::problem::Problem>;

pub(crate) fn routes(listeners: Arc<[Listener]>) -> Router {
    let probes = probes::routes(Arc::clone(&listeners));
    topology().merge(broker()).merge(health::routes()).layer(Extension(listeners)).merge(probes)
}

fn topology() -> Router {
    let vhost =
        get(erased!(vhosts::show)).put(erased!(vhosts::declare)).delete(erased!(vhosts::delete));
    let queue =
        get(erased!(queues::show)).put(erased!(queues::declare)).delete(erased!(queues::delete));
    let exchange = get(erased!(exchanges::show))
        .put(erased!(exchanges::declare))
        .delete(erased!(exchanges::delete));
    let between = get(erased!(bindings::list_between)).post(erased!(bindings::declare));
    let binding = get(erased!(bindings::show)).delete(erased!(bindings::delete));
    let definitions = get(erased!(definitions::export)).post(erased!(definitions::import));
    Router::new()
        .route("/api/vhosts", get(erased!(vhosts::list)))
        .route("/api/vhosts/{vhost}", vhost)
        .route("/api/queues", get(erased!(queues::list)))
        .route("/api/queues/detailed", get(erased!(queues::list)))
        .route("/api/queues/{vhost}", get(erased!(queues::list)))
        .route("/api/queues/{vhost}/{queue}", queue)
        .route("/api/queues/{vhost}/{queue}/contents", delete(erased!(queues::purge)))
        .route("/api/queues/{vhost}/{queue}/bindings", get(erased!(bindings::list_of_queue)))
        .route("/api/queues/{vhost}/{queue}/get", post(erased!(messages::get)))
        .route("/api/exchanges", get(erased!(exchanges::list)))
        .route("/api/exchanges/{vhost}", get(erased!(exchanges::list)))
        .route("/api/exchanges/{vhost}/{exchange}", exchange)
        .route("/api/exchanges/{vhost}/{exchange}/publish", post(erased!(messages::publish)))
        .route(
            "/api/exchanges/{vhost}/{exchange}/bindings/{end}",
            get(erased!(bindings::list_of_exchange)),
        )
        .route("/api/bindings", get(erased!(bindings::list)))
        .route("/api/bindings/{vhost}", get(erased!(bindings::list)))
        .route("/api/bindings/{vhost}/e/{source}/{type}/{destination}", between)
        .route("/api/bindings/{vhost}/e/{source}/{type}/{destination}/{key}", binding)
        .route("/api/all-configuration", definitions.clone())
        .route("/api/definitions", definitions.clone())
        .route("/api/definitions/{vhost}", definitions)
        .merge(policies::routes())
}

fn broker() -> Router {
    let user = get(erased!(users::show)).put(erased!(users::put)).delete(erased!(users::delete));
    let permission = get(erased!(users::show_permission))
        .put(erased!(users::put_permission))
        .delete(erased!(users::delete_permission));
    let topic_permission =
        get(erased!(node::nothing)).put(erased!(users::reject)).delete(erased!(users::reject));
    Router::new()
        .route("/api/overview", get(erased!(node::overview)))
        .route("/api/nodes", get(erased!(node::list)))
        .route("/api/nodes/{node}", get(erased!(node::show)))
        .route("/api/nodes/{node}/memory", get(erased!(node::memory)))
        .route("/api/federation-links", get(erased!(node::nothing)))
        .route("/api/cluster-name", get(erased!(node::cluster_name)))
        .route("/api/version", get(erased!(node::version)))
        .route("/api/feature-flags", get(erased!(node::feature_flags)))
        .route("/api/deprecated-features", get(erased!(node::nothing)))
        .route("/api/deprecated-features/used", get(erased!(node::nothing)))
        .route("/api/extensions", get(erased!(node::nothing)))
        .route("/api/parameters", get(erased!(node::nothing)))
        .route("/api/global-parameters", get(erased!(node::nothing)))
        .route("/api/vhost-limits", get(erased!(limits::list)))
        .route("/api/user-limits", get(erased!(user_limits::list)))
        .route("/api/vhost-limits/{vhost}", get(erased!(limits::list)))
        .route(
            "/api/vhost-limits/{vhost}/{limit}",
            put(erased!(limits::put)).delete(erased!(limits::delete)),
        )
        .route("/api/user-limits/{user}", get(erased!(user_limits::show)))
        .route(
            "/api/user-limits/{user}/{limit}",
            put(erased!(user_limits::put)).delete(erased!(user_limits::delete)),
        )
        .route("/api/parameters/{component}", get(erased!(node::nothing)))
        .route("/api/parameters/{component}/{vhost}", get(erased!(vhosts::nothing)))
        .route("/api/connections", get(erased!(connections::list)))
        .route(
            "/api/connections/{connection}",
            get(erased!(connections::show)).delete(erased!(connections::close)),
        )
        .route("/api/connections/{connection}/channels", get(erased!(connections::channels_of)))
        .route("/api/vhosts/{vhost}/connections", get(erased!(connections::list)))
        .route(
            "/api/connections/username/{user}",
            get(erased!(connections::list_of_user)).delete(erased!(connections::close_of_user)),
        )
        .route("/api/channels", get(erased!(connections::list_channels)))
        .route("/api/channels/{channel}", get(erased!(connections::show_channel)))
        .route("/api/vhosts/{vhost}/channels", get(erased!(connections::list_channels)))
        .route("/api/consumers", get(erased!(connections::list_consumers)))
        .route("/api/consumers/{vhost}", get(erased!(connections::list_consumers)))
        .route("/api/whoami", get(erased!(users::whoami)))
        .route("/api/users", get(erased!(users::list)))
        .route("/api/users/bulk-delete", post(erased!(users::delete_many)))
        .route("/api/users/without-permissions", get(erased!(users::without_permissions)))
        .route("/api/users/{user}", user)
        .route("/api/users/{user}/permissions", get(erased!(users::permissions_of)))
        .route("/api/permissions", get(erased!(users::list_permissions)))
        .route("/api/vhosts/{vhost}/permissions", get(erased!(users::list_permissions)))
        .route("/api/permissions/{vhost}/{user}", permission)
        .route("/api/users/{user}/topic-permissions", get(erased!(node::nothing)))
        .route("/api/vhosts/{vhost}/topic-permissions", get(erased!(vhosts::nothing)))
        .route("/api/topic-permissions", get(erased!(node::nothing)))
        .route("/api/topic-permissions/{vhost}/{user}", topic_permission)
}
