//! A header means the same on every route, `WebSockets` close properly, and ordinary input works.

use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::http::Http;
use futures_util::{SinkExt as _, StreamExt as _};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;

fn start(arguments: &[&str]) -> (Broker, Http) {
    let broker = Broker::launched(|launch| launch.http().amqp().mqtt().arguments(arguments));
    let http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    (broker, http)
}

type Socket =
    tokio_tungstenite::WebSocketStream<tokio_tungstenite::MaybeTlsStream<tokio::net::TcpStream>>;

async fn socket(broker: &Broker, path: &str, protocol: Option<&str>) -> Socket {
    let mut request = format!("ws://{}{path}", broker.server().http_address().unwrap())
        .into_client_request()
        .unwrap();
    if let Some(protocol) = protocol {
        request.headers_mut().insert("sec-websocket-protocol", protocol.parse().unwrap());
    }
    tokio_tungstenite::connect_async(request).await.unwrap().0
}

async fn close_code(socket: &mut Socket) -> Option<u16> {
    while let Some(Ok(message)) = socket.next().await {
        if let Message::Close(frame) = message {
            return frame.map(|frame| frame.code.into());
        }
    }
    None
}

#[test]
fn request_headers_apply_on_every_route_that_publishes() {
    let (broker, mut http) = start(&[]);
    broker.client().lines("DECLARE queue:q\nDECLARE topic:t\nBIND exchange:t queue:q").unwrap();
    let two = r#"{"messages":[{"to":"queue:q","payload":"a"},{"to":"queue:q","payload":"b"}]}"#;
    let routes = [
        ("/v1/publish", two, "ab"),
        ("/v1/queues/q/commit", two, "ab"),
        ("/topics/t/messages/batch", r#"[{"message":"a"},{"Message":"b"}]"#, "ab"),
        ("/publish", r#"{"exchange_name":"t","payload":"a"}"#, "a"),
    ];
    for (path, body, expected) in routes {
        for _ in 0..2 {
            let request =
                format!("POST {path}\nIdempotency-Key: {path}\nCourant-Header-Origin: here");
            assert_eq!(http.call(&request, body).unwrap().status, 200, "{path}");
        }
        let messages = broker.client().drain("q").unwrap();
        assert_eq!(bodies(&messages).concat(), expected, "{path}");
        assert!(format!("{:?}", messages[0].headers).contains("here"), "{path}");
    }
}

#[test]
fn the_keys_of_a_batch_do_not_collide_with_the_keys_of_clients() {
    let (broker, mut http) = start(&[]);
    broker.done("declare queue:q");
    let two = r#"{"messages":[{"to":"queue:q","payload":"a"},{"to":"queue:q","payload":"b"}]}"#;
    http.call("POST /v1/publish\nIdempotency-Key: order", two).unwrap();
    http.call("POST /v1/queues/q/messages\nIdempotency-Key: order#1", "c").unwrap();
    assert_eq!(bodies(&broker.client().drain("q").unwrap()).concat(), "abc");
}

/// Publishes a message to the queue `in`, claims it, and returns a commit that acknowledges it.
fn claim_for_commit(broker: &Broker, http: &mut Http) -> String {
    broker.client().lines("DECLARE queue:in\nDECLARE queue:out").unwrap();
    broker.done("pub queue:in work");
    let claimed = http.call("POST /v1/queues/in/claim", "").unwrap().json();
    let id = &claimed["messages"][0]["id"];
    format!(r#"{{"ack":[{id}],"messages":[{{"to":"queue:out"}},{{"to":"queue:out"}}]}}"#)
}

#[test]
fn a_waiting_retry_counts_as_delayed_after_a_restart() {
    let (mut broker, mut http) = start(&[]);
    let counts = |http: &mut Http| {
        let queue = http.call("GET /v1/queues/q", "").unwrap().is(200);
        ["ready", "delayed"].map(|it| queue[it].as_u64().expect(it))
    };
    http.call("PUT /v1/queues/q", "{}").unwrap().is(204);
    http.call("POST /v1/queues/q/messages", "job").unwrap().is(200);
    let claimed = http.call("POST /v1/queues/q/claim", "").unwrap().is(200);
    let id = claimed["messages"][0]["id"].as_str().unwrap();
    let nack = format!(r#"{{"nack":["{id}"],"delay":"1h"}}"#);
    http.call("POST /v1/queues/q/settle", nack).unwrap().is(200);
    let mut restart = || {
        broker.kill();
        Http::connect(broker.server().http_address().unwrap()).unwrap()
    };
    let mut http = restart();
    assert_eq!(counts(&mut http), [0, 1]);
    http.call(&format!("DELETE /v1/queues/q/messages/{id}"), "").unwrap().is(204);
    assert_eq!(counts(&mut restart()), [0, 0]);
}

#[test]
fn the_retry_of_a_successful_commit_returns_its_result() {
    let (mut broker, mut http) = start(&[]);
    let body = claim_for_commit(&broker, &mut http);
    let request = "POST /v1/queues/in/commit\nIdempotency-Key: k";
    let first = http.call(request, &body).unwrap().json();
    broker.kill();
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    let again = http.call(request, &body).unwrap().json();
    assert_eq!(again["messages"][1]["duplicate"], true, "{again}");
    assert_eq!(again["messages"][1]["id"], first["messages"][1]["id"]);
    let other = http.call("POST /v1/queues/in/commit\nIdempotency-Key: other", &body).unwrap();
    assert!(other.status == 409 && other.body.contains("no longer in the queue"), "{other:?}");
    assert_eq!(broker.client().drain("out").unwrap().len(), 2);
}

#[test]
fn a_claim_can_be_committed_after_a_restart() {
    let (mut broker, mut http) = start(&[]);
    let body = claim_for_commit(&broker, &mut http);
    broker.restart();
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    for status in [200, 409] {
        assert_eq!(http.call("POST /v1/queues/in/commit", &body).unwrap().status, status);
    }
    broker.kill();
    let counts = ["in", "out"].map(|queue| broker.client().drain(queue).unwrap().len());
    assert_eq!(counts, [0, 2]);
}

#[test]
fn every_method_is_allowed_across_origins() {
    let (_broker, mut http) = start(&["--http-origins", "https://app.example"]);
    let paths = http.call("GET /openapi.json", "").unwrap().json()["paths"].clone();
    http.call(
        "OPTIONS /v1/queues/q\nOrigin: https://app.example\nAccess-Control-Request-Method: PATCH",
        "",
    )
    .unwrap();
    for method in paths.as_object().unwrap().values().flat_map(|it| it.as_object().unwrap().keys())
    {
        assert!(http.head.contains(&format!(" {method}")), "{method}: {}", http.head);
    }
}

#[tokio::test]
async fn a_websocket_replies_to_close_and_says_1001_at_a_shutdown() {
    let (broker, _) = start(&[]);
    let mut open = Vec::new();
    for (path, protocol) in
        [("/v1/ws", None), ("/ws", None), ("/mqtt", Some("mqtt")), ("/", Some("mqtt"))]
    {
        let mut closing = socket(&broker, path, protocol).await;
        closing
            .send(Message::Close(Some(CloseFrame { code: 1000.into(), reason: "".into() })))
            .await
            .unwrap();
        assert_eq!(close_code(&mut closing).await, Some(1000), "{path}");
        let mut staying = socket(&broker, path, protocol).await;
        if protocol.is_some() {
            let hello =
                courant_e2e::mqtt::Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
            staying
                .send(Message::binary(hello.packet(courant_wire::mqtt::Version::V311)))
                .await
                .unwrap();
            assert_eq!(
                staying.next().await.unwrap().unwrap().into_data()[..],
                [0x20, 2, 0, 0],
                "{path}"
            );
        }
        open.push((path, staying));
    }
    broker.server().signal(rustix::process::Signal::TERM).unwrap();
    for (path, mut socket) in open {
        assert_eq!(close_code(&mut socket).await, Some(1001), "{path}");
    }
}

#[tokio::test]
async fn the_routes_of_go_brokers_ignore_the_case_of_keys_and_show_message_ids() {
    let (broker, mut http) = start(&[]);
    let requests = [
        ("/exchanges", r#"{"Name":"x","TYPE":"direct"}"#),
        ("/queues", r#"{"name":"q","Durable":true}"#),
        ("/bindings", r#"{"exchange_name":"x","queue_name":"q","Key":"k"}"#),
    ];
    for (path, body) in requests {
        assert_eq!(http.call(&format!("POST {path}"), body).unwrap().status, 200, "{path}");
    }
    let mut updates = socket(&broker, "/ws", None).await;
    updates
        .send(Message::text(r#"{"Type":"SUBSCRIBE","Payload":{"Queue_Name":"q"}}"#))
        .await
        .unwrap();
    // The error for this shows that the subscription has started.
    updates.send(Message::text("{}")).await.unwrap();
    updates.next().await;
    http.call("POST /publish", r#"{"exchange_name":"x","KEY":"k","Payload":{"Case":1}}"#).unwrap();
    let update: serde_json::Value =
        serde_json::from_str(updates.next().await.unwrap().unwrap().to_text().unwrap()).unwrap();
    let queued = http.call("GET /v1/queues/q/messages", "").unwrap().json();
    assert_eq!(
        (&update["unique_id"], &update["body"]["Case"]),
        (&queued["items"][0]["id"], &1.into())
    );
}

#[test]
fn deleting_a_blockqueue_topic_deletes_the_dead_letters_of_its_subscribers() {
    let (broker, mut http) = start(&[]);
    let topic = r#"{"name":"cart","subscribers":[
        {"name":"counter","option":{"max_attempts":1,"visibility_duration":"100ms"}}]}"#;
    http.call("POST /topics", topic).unwrap().is(200);
    http.call("POST /topics/cart/messages", r#"{"message":"x"}"#).unwrap().is(200);
    http.call("GET /topics/cart/subscribers/counter", "").unwrap().is(200);
    until("it is a dead letter", || broker.json("stats --json")[0]["dead_lettered"] == 1);
    http.call("DELETE /topics/cart", "").unwrap().is(200);
    assert_eq!(broker.done("ls queues --json"), "");
}

#[test]
fn queue_settings_accept_units_and_any_name_fits_into_a_path() {
    let (broker, mut http) = start(&[]);
    http.call(
        "PUT /v1/queues/%252E%252E?escaped=twice",
        r#"{"retry_delay":"1m30s","max_bytes":"64 MiB"}"#,
    )
    .unwrap()
    .is(204);
    let queue = &broker.json("show queue:.. --json")[0];
    assert_eq!([&queue["retry_delay"], &queue["max_bytes"]], [90_000, 64 << 20]);
}
