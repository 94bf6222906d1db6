//! HTTP, with the routes of other brokers and the `WebSockets`.

use std::collections::BTreeSet;

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, authorization};
use futures_util::{SinkExt as _, StreamExt as _};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use super::native::own_message;
use super::{
    Administers, Filtered, ID, Needs, Outcome, Reaches, Rule, assert_complete, check, site, source,
};

/// A row has the method, the path and the body. A name in braces is filled in by [`fill`].
const ROWS: &[(Rule, &str)] = &[
    (Needs("publish"), "POST /v1/queues/{queue}/messages x"),
    (Needs("publish"), "POST /v1/topics/{topic}/messages x"),
    (Needs("publish"), "POST /v1/exchanges/{exchange}/messages x"),
    (Needs("publish"), r#"POST /v1/publish {"messages":[{"to":"queue:secret"}]}"#),
    (Needs("publish"), r#"POST /v1/queues/own/commit {"messages":[{"to":"queue:secret"}]}"#),
    (Needs("publish"), r#"POST /v1/queues/own/move {"messages":["OWN"],"to":"queue:secret"}"#),
    (Needs("publish"), "POST /v1/schedules/{schedule}/run"),
    (Needs("publish"), r#"PUT /v1/schedules/own-s {"cron":"0 0 1 1 *","to":"queue:secret"}"#),
    (Needs("publish"), r#"POST /topics/{topic}/messages {"message":"x"}"#),
    (Needs("publish"), r#"POST /topics/{topic}/messages/batch [{"message":"x"}]"#),
    (Needs("publish"), r#"POST /publish {"exchange_name":"secret-x"}"#),
    (Needs("publish"), r#"GET /v1/ws {"type":"publish","message":{"to":"queue:secret"}}"#),
    (Needs("consume"), r#"GET /v1/ws {"type":"subscribe","subscription":"s","to":"queue:secret"}"#),
    (
        Needs("consume"),
        r#"GET /v1/ws {"type":"subscribe","subscription":"s","to":"topic:secret-t"}"#,
    ),
    (Needs("consume"), r#"GET /ws {"type":"SUBSCRIBE","payload":{"queue_name":"secret"}}"#),
    (Needs("consume"), "POST /v1/queues/{queue}/claim"),
    (Needs("consume"), r#"POST /v1/queues/{queue}/settle {"ack":["{id}"]}"#),
    (Needs("consume"), "POST /v1/queues/{queue}/commit {}"),
    (Needs("consume"), "GET /v1/queues/{queue}/messages"),
    (Needs("consume"), "DELETE /v1/queues/{queue}/messages/{id}"),
    (Needs("consume"), "DELETE /v1/queues/{queue}/messages"),
    (Needs("consume"), r#"POST /v1/queues/{queue}/move {"messages":["{id}"],"to":"queue:own"}"#),
    (Needs("consume"), "POST /v1/queues/{queue}/rewind {}"),
    (Needs("consume"), r#"POST /v1/queues/{queue}/fork {"name":"own-fork"}"#),
    (Needs("consume"), r#"POST /v1/dead-letters/redrive {"queue":"secret"}"#),
    (Needs("consume"), r#"POST /v1/admin {"op":"purge","queue":"secret"}"#),
    (Filtered, r#"POST /v1/admin {"op":"list","what":"queues"}"#),
    (Needs("consume"), "GET /v1/topics/{topic}/events"),
    (Needs("consume"), "GET /v1/topics/{topic}/subscribers/{subscriber}/events"),
    (Needs("consume"), "GET /topics/{topic}/subscribers/{subscriber}"),
    (Needs("consume"), "DELETE /topics/{topic}/subscribers/{subscriber}/messages/{id}"),
    (
        Needs("consume"),
        r#"DELETE /topics/{topic}/subscribers/{subscriber}/messages/batch ["{id}"]"#,
    ),
    (Needs("inspect"), "GET /v1/queues/{queue}"),
    (Needs("inspect"), "GET /v1/queues/{queue}/explain"),
    (Needs("inspect"), "GET /v1/queues/{queue}/history"),
    (Needs("inspect"), "GET /v1/exchanges/{exchange}"),
    (Needs("inspect"), "GET /v1/topics/{topic}"),
    (Needs("inspect"), "GET /v1/topics/{topic}/subscribers/{subscriber}"),
    (Needs("inspect"), "GET /v1/stats"),
    (Needs("inspect"), "GET /v1/history"),
    (Needs("inspect"), "GET /v1/users"),
    (Needs("inspect"), "GET /v1/users/{user}"),
    (Needs("inspect"), "GET /v1/roles"),
    (Needs("inspect"), "GET /v1/roles/{role}"),
    (Administers, "PUT /v1/users/{user} {}"),
    (Administers, r#"POST /v1/users/{user}/tokens {"name":"t"}"#),
    (Administers, "DELETE /v1/users/{user}/tokens/{token}"),
    (Administers, "DELETE /v1/users/{user}"),
    (Administers, "PUT /v1/roles/{role} {}"),
    (Administers, "DELETE /v1/roles/{role}"),
    (Needs("inspect"), "GET /metrics"),
    (Needs("inspect"), "GET /v1/cluster"),
    (Needs("configure"), r#"POST /v1/cluster/lead {"node":"n"}"#),
    (Needs("configure"), r#"POST /v1/cluster/remove {"node":"n"}"#),
    (Needs("configure"), r#"POST /v1/cluster/shards {"count":2}"#),
    (Needs("inspect"), "GET /topics/{topic}/subscribers"),
    (Reaches("inspect"), r#"POST /v1/route {"to":"exchange:secret-x"}"#),
    (Reaches("consume"), r#"POST /v1/bind {"from":"exchange:secret-x","to":"queue:own"}"#),
    (Reaches("publish"), r#"PUT /v1/queues/own-a {"dead_letter":"queue:secret"}"#),
    (Reaches("configure"), r#"POST /v1/queues {"exclusive":false,"dead_letter":"queue:secret"}"#),
    (Reaches("publish"), r#"PUT /v1/exchanges/own-y {"alternate":"secret-x"}"#),
    (Filtered, r#"POST /v1/route {"to":"exchange:own-x","key":"k"}"#),
    (Filtered, "GET /v1/queues"),
    (Filtered, "GET /v1/queues?search=e"),
    (Filtered, "GET /v1/exchanges"),
    (Filtered, "GET /v1/bindings"),
    (Filtered, "GET /v1/sessions"),
    (Filtered, "GET /v1/subscriptions"),
    (Filtered, "GET /v1/workers"),
    (Filtered, "GET /v1/namespaces"),
    (Filtered, "GET /v1/schedules"),
    (Filtered, "GET /v1/pushes"),
    (Reaches("inspect"), "GET /v1/pushes/{push}"),
    (Needs("consume"), r#"PUT /v1/pushes/own-p {"from":"queue:secret"}"#),
    (Needs("configure"), r#"PUT /v1/pushes/{push} {"from":"queue:own"}"#),
    (Needs("configure"), "POST /v1/pushes/{push}/test"),
    (Needs("configure"), "POST /v1/pushes/{push}/rotate"),
    (Needs("configure"), "POST /v1/pushes/{push}/pause"),
    (Needs("configure"), "POST /v1/pushes/{push}/resume"),
    (Needs("configure"), "DELETE /v1/pushes/{push}"),
    (Filtered, "GET /v1/dead-letters"),
    (Filtered, "GET /v1/overview"),
    (Filtered, "GET /v1/me"),
    (Filtered, "GET /topics"),
    (Needs("configure"), "PUT /v1/namespaces/{namespace}"),
    (Needs("configure"), "PUT /v1/queues/{queue} {}"),
    (Needs("configure"), r#"PATCH /v1/queues/{queue} {"max_length":9}"#),
    (Needs("configure"), "PUT /v1/exchanges/{exchange} {}"),
    (Needs("configure"), "PUT /v1/topics/{topic}"),
    (Needs("configure"), "PUT /v1/topics/{topic}/subscribers/{subscriber} {}"),
    (Needs("configure"), r#"PUT /v1/schedules/{schedule} {"paused":true}"#),
    (Needs("configure"), r#"POST /v1/bind {"from":"exchange:own-x","to":"queue:secret"}"#),
    (Needs("configure"), r#"POST /v1/unbind {"from":"exchange:own-x","to":"queue:secret"}"#),
    (Needs("configure"), r#"POST /topics {"name":"secret-new"}"#),
    (Needs("configure"), r#"POST /topics/{topic}/subscribers [{"name":"new"}]"#),
    (Needs("configure"), r#"POST /exchanges {"name":"secret-y","type":"direct"}"#),
    (Needs("configure"), r#"POST /queues {"name":"secret-z"}"#),
    (Needs("configure"), r#"POST /bindings {"exchange_name":"own-x","queue_name":"secret"}"#),
    (Needs("configure"), r#"PUT /v1/policies/{policy} {"pattern":"^own"}"#),
    (Needs("inspect"), "GET /v1/policies"),
    (Needs("inspect"), "GET /v1/policies/{policy}"),
    (Needs("configure"), "DELETE /v1/sessions/{session}"),
    (Needs("configure"), "DELETE /v1/policies/{policy}"),
    (Needs("configure"), "DELETE /v1/schedules/{schedule}"),
    (Needs("configure"), "DELETE /v1/topics/{topic}/subscribers/{subscriber}"),
    (Needs("configure"), "DELETE /topics/{topic}/subscribers/{subscriber}"),
    (Needs("configure"), "DELETE /topics/{topic}"),
    (Needs("configure"), "DELETE /v1/topics/{topic}"),
    (Needs("configure"), "DELETE /v1/exchanges/{exchange}"),
    (Needs("configure"), "DELETE /v1/queues/{queue}"),
];

/// The rows of the `RabbitMQ` management API.
const MANAGEMENT_ROWS: &[(Rule, &str)] = &[
    (Filtered, "GET /api/overview"),
    (Filtered, "GET /api/nodes"),
    (Filtered, "GET /api/nodes/{node}"),
    (Filtered, "GET /api/nodes/{node}/memory"),
    (Filtered, "GET /api/queues/detailed"),
    (Filtered, "GET /api/all-configuration"),
    (Filtered, "GET /api/connections/username/{user}"),
    (Filtered, "GET /api/vhosts"),
    (Filtered, "GET /api/vhosts/{vhost}"),
    (Filtered, "GET /api/queues"),
    (Filtered, "GET /api/queues/{vhost}"),
    (Filtered, "GET /api/exchanges"),
    (Filtered, "GET /api/exchanges/{vhost}"),
    (Filtered, "GET /api/bindings"),
    (Filtered, "GET /api/bindings/{vhost}"),
    (Filtered, "GET /api/exchanges/{vhost}/own-x/bindings/{end}"),
    (Filtered, "GET /api/queues/{vhost}/own/bindings"),
    (Filtered, "GET /api/connections"),
    (Filtered, "GET /api/connections/{connection}"),
    (Filtered, "GET /api/connections/{connection}/channels"),
    (Filtered, "GET /api/vhosts/{vhost}/connections"),
    (Filtered, "GET /api/channels"),
    (Filtered, "GET /api/channels/{channel}"),
    (Filtered, "GET /api/vhosts/{vhost}/channels"),
    (Filtered, "GET /api/consumers"),
    (Filtered, "GET /api/consumers/{vhost}"),
    (Filtered, "GET /api/policies"),
    (Filtered, "GET /api/operator-policies"),
    (Filtered, "GET /api/definitions"),
    (Filtered, "GET /api/definitions/{vhost}"),
    (Needs("inspect"), "GET /api/queues/{vhost}/{queue}"),
    (Needs("inspect"), "GET /api/queues/{vhost}/{queue}/bindings"),
    (Needs("inspect"), "GET /api/exchanges/{vhost}/{exchange}"),
    (Needs("inspect"), "GET /api/exchanges/{vhost}/{exchange}/bindings/{end}"),
    (Needs("inspect"), "GET /api/bindings/{vhost}/e/{source}/{type}/{destination}"),
    (Needs("inspect"), "GET /api/bindings/{vhost}/e/{source}/{type}/{destination}/{key}"),
    (Needs("inspect"), "GET /api/policies/{vhost}"),
    (Needs("inspect"), "GET /api/policies/{vhost}/{policy}"),
    (Needs("inspect"), "GET /api/operator-policies/{vhost}"),
    (Needs("inspect"), "GET /api/operator-policies/{vhost}/{policy}"),
    (Needs("inspect"), "GET /api/users"),
    (Needs("inspect"), "GET /api/users/without-permissions"),
    (Needs("inspect"), r#"POST /api/users/bulk-delete {"users":["none"]}"#),
    (Needs("inspect"), "GET /api/user-limits"),
    (Needs("inspect"), "GET /api/user-limits/{user}"),
    (Needs("inspect"), "GET /api/users/{user}"),
    (Needs("inspect"), "GET /api/users/{user}/permissions"),
    (Needs("inspect"), "GET /api/permissions"),
    (Needs("inspect"), "GET /api/permissions/{vhost}/{user}"),
    (Needs("inspect"), "GET /api/vhosts/{vhost}/permissions"),
    (
        Needs("publish"),
        r#"POST /api/exchanges/{vhost}/{exchange}/publish {"routing_key":"k","payload":""}"#,
    ),
    (
        Needs("publish"),
        r#"POST /api/exchanges/{vhost}/amq.default/publish {"routing_key":"secret","payload":""}"#,
    ),
    (Needs("consume"), r#"POST /api/queues/{vhost}/{queue}/get {"ackmode":"ack_requeue_false"}"#),
    (Needs("consume"), "DELETE /api/queues/{vhost}/{queue}/contents"),
    (Reaches("consume"), "POST /api/bindings/{vhost}/e/{source}/q/own"),
    (
        Reaches("publish"),
        r#"PUT /api/queues/{vhost}/own-a {"arguments":{"x-dead-letter-exchange":"secret-x"}}"#,
    ),
    (
        Reaches("publish"),
        r#"PUT /api/exchanges/{vhost}/own-y {"arguments":{"alternate-exchange":"secret-x"}}"#,
    ),
    (Needs("configure"), "PUT /api/vhosts/other"),
    (Needs("configure"), r#"PUT /api/vhost-limits/{vhost}/{limit} {"value":1000}"#),
    (Needs("configure"), "DELETE /api/vhost-limits/{vhost}/{limit}"),
    (Needs("configure"), "PUT /api/queues/{vhost}/secret-new"),
    (Needs("configure"), "PUT /api/exchanges/{vhost}/secret-new"),
    (Needs("configure"), "POST /api/bindings/{vhost}/e/own-x/q/secret"),
    (Needs("configure"), r#"POST /api/definitions {"vhosts":[{"name":"other"}]}"#),
    (Needs("configure"), r#"POST /api/definitions/{vhost} {"queues":[{"name":"secret-q"}]}"#),
    (
        Needs("configure"),
        r#"PUT /api/policies/{vhost}/p {"pattern":"^own","definition":{"max-length":1}}"#,
    ),
    (
        Needs("configure"),
        r#"PUT /api/operator-policies/{vhost}/p {"pattern":"^own","definition":{"max-length":1}}"#,
    ),
    (Needs("configure"), "DELETE /api/connections/username/none"),
    (Needs("configure"), "DELETE /api/connections/{connection}"),
    (Needs("configure"), "DELETE /api/policies/{vhost}/{policy}"),
    (Needs("configure"), "DELETE /api/operator-policies/{vhost}/{policy}"),
    (Needs("configure"), "DELETE /api/bindings/{vhost}/e/{source}/{type}/{destination}/{key}"),
    (Needs("configure"), "DELETE /api/exchanges/{vhost}/{exchange}"),
    (Needs("configure"), "DELETE /api/queues/{vhost}/{queue}"),
    (Needs("configure"), "DELETE /api/vhosts/{vhost}"),
];

/// The routes that reach no named object.
const GENERAL: &str = "GET /v1/calendar, /openapi.json, /docs, /ping, /api/whoami,
    /api/cluster-name,
    /api/version, /api/feature-flags, /api/deprecated-features, /api/deprecated-features/used,
    /api/extensions, /api/parameters, /api/global-parameters, /api/vhost-limits,
    /api/vhost-limits/{vhost}, /api/federation-links, /api/parameters/{component},
    /api/parameters/{component}/{vhost},
    /api/topic-permissions, /api/topic-permissions/{vhost}/{user},
    /api/users/{user}/topic-permissions, /api/vhosts/{vhost}/topic-permissions";

fn fill(row: &str, own_id: &str) -> String {
    let names = [
        ("{queue}", "secret"),
        ("{source}", "secret-x"),
        ("{type}", "q"),
        ("{destination}", "secret"),
        ("{key}", "k"),
        ("{component}", "shovel"),
        ("{end}", "source"),
        ("{policy}", "p"),
        ("{user}", ADMIN),
        ("{role}", "r"),
        ("{token}", "t"),
        ("{limit}", "max-queues"),
        ("{node}", "courant@localhost"),
        ("{connection}", "none"),
        ("{channel}", "none"),
        ("{session}", "none"),
        ("{topic}", "secret-t"),
        ("{exchange}", "secret-x"),
        ("{subscriber}", "s"),
        ("{schedule}", "secret-s"),
        ("{push}", "secret-p"),
        ("{namespace}", "other"),
        ("{vhost}", "%2F"),
        ("{id}", ID),
        ("OWN", own_id),
    ];
    names.iter().fold(row.to_owned(), |row, (blank, name)| row.replace(blank, name))
}

/// Returns the operations in the `OpenAPI` document, and the paths of the other routes in the
/// source.
fn operations(site: &Site) -> BTreeSet<String> {
    let document = site.http(ADMIN).call("GET /openapi.json", "").unwrap().json();
    let mut all = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        all.extend(item.as_object().unwrap().keys().map(|method| format!("{method} {path}")));
    }
    let others = ["compat/blockqueue", "compat/pubsub", "metrics", "openapi"];
    for file in others.into_iter().chain(["compat/rabbitmq/mod", "compat/rabbitmq/policies"]) {
        let text = source(&format!("protocols/src/http/{file}.rs"));
        let paths = text.split(".route(\"").skip(1).filter_map(|rest| rest.split('"').next());
        all.extend(paths.map(str::to_owned));
    }
    all
}

/// Sends one message over a WebSocket, and returns the reply to it.
async fn over_socket(site: &Site, user: &str, path: &str, body: &str) -> String {
    let mut request =
        format!("ws://{}{path}", site.addresses().http).into_client_request().unwrap();
    let header = authorization(user, PASSWORD);
    request
        .headers_mut()
        .insert("authorization", header.split_once(": ").unwrap().1.trim().parse().unwrap());
    let mut socket = tokio_tungstenite::connect_async(request).await.unwrap().0;
    socket.send(Message::text(body)).await.unwrap();
    // `/ws` replies only with errors, so this causes one.
    socket.send(Message::text("{}")).await.unwrap();
    socket.next().await.unwrap().unwrap().to_string()
}

#[test]
fn routes() {
    let site = site();
    let named = ROWS.iter().chain(MANAGEMENT_ROWS).flat_map(|(_, row)| {
        let words: Vec<_> = row.split(' ').collect();
        [format!("{} {}", words[0], words[1]), words[1].to_owned()]
    });
    assert_complete(&operations(&site), named, GENERAL);
    check_rows(&site, ROWS);
}

#[test]
fn management_routes() {
    check_rows(&site(), MANAGEMENT_ROWS);
}

fn check_rows(site: &Site, rows: &[(Rule, &str)]) {
    let (own_id, runtime) = (own_message(site), tokio::runtime::Runtime::new().unwrap());
    check(site, rows, |user, row| -> Outcome {
        let row = fill(row, &own_id);
        let words: Vec<_> = row.splitn(3, ' ').chain([""]).collect();
        let reply = if words[1].ends_with("/ws") {
            runtime.block_on(over_socket(site, user, words[1], words[2]))
        } else {
            let reply =
                site.http(user).call(&format!("{} {}", words[0], words[1]), words[2]).unwrap();
            assert_ne!(reply.status, 400, "{row}: {reply:?}");
            reply.body
        };
        if reply.contains("Forbidden") || reply.contains("lacks the") {
            Err(reply.replace("\\\"", "\""))
        } else {
            Ok(reply)
        }
    });
}
