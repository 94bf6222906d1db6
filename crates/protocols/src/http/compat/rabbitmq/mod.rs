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
mod listing;
mod messages;
mod node;
mod policies;
mod properties;
mod queues;
mod translate;
mod users;
mod vhosts;

use std::sync::Arc;

use axum::routing::{delete, get, post};
use axum::{Extension, Router};

use crate::net::acceptor::Listening;

pub(crate) use error::translate as translate_error;

/// A port that the broker listens on.
#[derive(Debug)]
pub(crate) struct Listener {
    /// `amqp`, `mqtt`, `http` or `courant`.
    pub(crate) protocol: &'static str,
    pub(crate) port: u16,
}

impl Listener {
    pub(crate) fn new(protocol: &'static str, listening: &Listening) -> Self {
        Self { protocol, port: listening.local_addr().port() }
    }
}

/// The name of the only node.
const NODE: &str = "courant@localhost";
/// The version of `RabbitMQ` that the API reports.
const VERSION: &str = "3.13.7";

type Answer = Result<axum::Json<serde_json::Value>, crate::http::problem::Problem>;
type Reply = Result<axum::response::Response, crate::http::problem::Problem>;
type Status = Result<axum::http::StatusCode, crate::http::problem::Problem>;

pub(crate) fn routes(listeners: Arc<[Listener]>) -> Router {
    topology().merge(broker()).merge(health::routes()).layer(Extension(listeners))
}

fn topology() -> Router {
    let vhost = get(vhosts::show).put(vhosts::declare).delete(vhosts::delete);
    let queue = get(queues::show).put(queues::declare).delete(queues::delete);
    let exchange = get(exchanges::show).put(exchanges::declare).delete(exchanges::delete);
    let between = get(bindings::list_between).post(bindings::declare);
    let binding = get(bindings::show).delete(bindings::delete);
    let definitions = get(definitions::export).post(definitions::import);
    Router::new()
        .route("/api/vhosts", get(vhosts::list))
        .route("/api/vhosts/{vhost}", vhost)
        .route("/api/queues", get(queues::list))
        .route("/api/queues/{vhost}", get(queues::list))
        .route("/api/queues/{vhost}/{queue}", queue)
        .route("/api/queues/{vhost}/{queue}/contents", delete(queues::purge))
        .route("/api/queues/{vhost}/{queue}/bindings", get(bindings::list_of_queue))
        .route("/api/queues/{vhost}/{queue}/get", post(messages::get))
        .route("/api/exchanges", get(exchanges::list))
        .route("/api/exchanges/{vhost}", get(exchanges::list))
        .route("/api/exchanges/{vhost}/{exchange}", exchange)
        .route("/api/exchanges/{vhost}/{exchange}/publish", post(messages::publish))
        .route("/api/exchanges/{vhost}/{exchange}/bindings/{end}", get(bindings::list_of_exchange))
        .route("/api/bindings", get(bindings::list))
        .route("/api/bindings/{vhost}", get(bindings::list))
        .route("/api/bindings/{vhost}/e/{source}/{type}/{destination}", between)
        .route("/api/bindings/{vhost}/e/{source}/{type}/{destination}/{key}", binding)
        .route("/api/definitions", definitions.clone())
        .route("/api/definitions/{vhost}", definitions)
        .merge(policies::routes())
}

fn broker() -> Router {
    let user = get(users::show).put(users::reject).delete(users::reject);
    let permission = get(users::show_permission).put(users::reject).delete(users::reject);
    let topic_permission = get(node::nothing).put(users::reject).delete(users::reject);
    Router::new()
        .route("/api/overview", get(node::overview))
        .route("/api/nodes", get(node::list))
        .route("/api/nodes/{node}", get(node::show))
        .route("/api/cluster-name", get(node::cluster_name))
        .route("/api/version", get(node::version))
        .route("/api/feature-flags", get(node::feature_flags))
        .route("/api/deprecated-features", get(node::nothing))
        .route("/api/deprecated-features/used", get(node::nothing))
        .route("/api/extensions", get(node::nothing))
        .route("/api/parameters", get(node::nothing))
        .route("/api/global-parameters", get(node::nothing))
        .route("/api/vhost-limits", get(node::nothing))
        .route("/api/user-limits", get(node::nothing))
        .route("/api/vhost-limits/{vhost}", get(vhosts::nothing))
        .route("/api/user-limits/{user}", get(node::nothing))
        .route("/api/parameters/{component}", get(node::nothing))
        .route("/api/parameters/{component}/{vhost}", get(vhosts::nothing))
        .route("/api/connections", get(connections::list))
        .route("/api/connections/{connection}", get(connections::show).delete(connections::close))
        .route("/api/connections/{connection}/channels", get(connections::channels_of))
        .route("/api/vhosts/{vhost}/connections", get(connections::list))
        .route("/api/channels", get(connections::list_channels))
        .route("/api/channels/{channel}", get(connections::show_channel))
        .route("/api/vhosts/{vhost}/channels", get(connections::list_channels))
        .route("/api/consumers", get(connections::list_consumers))
        .route("/api/consumers/{vhost}", get(connections::list_consumers))
        .route("/api/whoami", get(users::whoami))
        .route("/api/users", get(users::list))
        .route("/api/users/{user}", user)
        .route("/api/users/{user}/permissions", get(users::permissions_of))
        .route("/api/permissions", get(users::list_permissions))
        .route("/api/vhosts/{vhost}/permissions", get(users::list_permissions))
        .route("/api/permissions/{vhost}/{user}", permission)
        .route("/api/topic-permissions", get(node::nothing))
        .route("/api/topic-permissions/{vhost}/{user}", topic_permission)
}
