//! Only a message that has reached its consumer is acked, and a restart keeps the order.

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::http::Http;

fn listen(site: &Site, last_id: &str) -> Http {
    let mut stream = site.http(ADMIN);
    let request = format!("GET /v1/topics/t/subscribers/s/events\nLast-Event-ID: {last_id}");
    assert_eq!(stream.call(&request, "").unwrap().status, 200);
    stream
}

fn await_no_consumer(site: &Site) {
    courant_e2e::broker::until("the stream has ended", || {
        site.count("courant_queue_subscriptions") == 0
    });
}

#[test]
fn last_event_id_acks_only_the_events_that_came_before_it() {
    let mut site = Site::start("");
    site.declare("DECLARE topic:t\nDECLARE topic:t name:s");
    for (options, payload) in
        [("delay:3600000", "later"), ("", "low"), ("priority:5", "high"), ("priority:9", "top")]
    {
        site.text(ADMIN).put(format!("topic:t {options}").trim(), payload.as_bytes()).unwrap();
    }
    let mut stream = listen(&site, "");
    let events = [(); 3].map(|()| stream.event().unwrap());
    assert_eq!(events.each_ref().map(|(_, payload)| &**payload), ["top", "high", "low"]);
    drop(stream);
    await_no_consumer(&site);
    assert_eq!(listen(&site, &events[1].0).event().unwrap().1, "low");
    // After a restart, only the named event is known to have arrived.
    site.restart();
    drop(listen(&site, &events[2].0));
    let queue = site.http(ADMIN).call("GET /v1/topics/t/subscribers/s", "").unwrap().json();
    assert_eq!([&queue["ready"], &queue["delayed"], &queue["open"]], [0, 1, 0]);
}

#[test]
fn a_retry_keeps_its_place_in_its_ordering_key_across_a_restart() {
    let mut site = Site::start("");
    site.declare("DECLARE queue:q");
    let mut http = site.http(ADMIN);
    let messages = [("0", "1500ms"), ("1", "0s"), ("2", "0s")].map(|(payload, delay)| {
        let properties = serde_json::json!({"ordering_key": "k", "delay": delay});
        serde_json::json!({"to": "queue:q", "payload": payload, "properties": properties})
    });
    http.call("POST /v1/publish", serde_json::json!({"messages": messages}).to_string())
        .unwrap()
        .is(200);
    let claim = |http: &mut Http| {
        http.call("POST /v1/queues/q/claim?timeout=20s", "").unwrap().json()["messages"][0].clone()
    };
    let first = claim(&mut http);
    http.call("POST /v1/queues/q/settle", format!(r#"{{"nack":[{}],"delay":"3s"}}"#, first["id"]))
        .unwrap()
        .is(200);
    site.kill_for(std::time::Duration::from_millis(1500));
    let mut http = site.http(ADMIN);
    let order = [(); 3].map(|()| {
        let message = claim(&mut http);
        http.call(&format!("DELETE /v1/queues/q/messages/{}", message["id"].as_str().unwrap()), "")
            .unwrap()
            .is(204);
        message["payload"].as_str().unwrap().to_owned()
    });
    assert_eq!(order[2], "2", "{order:?}");
}

#[test]
fn a_claim_marks_certain_and_possible_redeliveries() {
    let mut site = Site::start("");
    site.declare("DECLARE queue:q");
    site.text(ADMIN).put("queue:q", b"x").unwrap();
    let claim = |site: &Site, lease| {
        let request = format!("POST /v1/queues/q/claim?timeout=20s&lease={lease}");
        site.http(ADMIN).call(&request, "").unwrap().json()["messages"][0]["redelivered"]
            .to_string()
    };
    assert_eq!(claim(&site, "1h"), "null");
    site.kill();
    assert_eq!([claim(&site, "100ms"), claim(&site, "1h")], ["\"maybe\"", "\"yes\""]);
}

#[test]
fn a_claim_without_a_timeout_returns_messages_that_are_on_disk() {
    const MESSAGES: usize = 10_000;
    let mut site = Site::launched("", |launch| launch.segments(1 << 20));
    site.declare("DECLARE queue:q max_attempts:1");
    let message = serde_json::json!({"to": "queue:q", "payload": "x".repeat(2000)});
    let batch = serde_json::json!({"messages": vec![message; MESSAGES]});
    site.http(ADMIN).call("POST /v1/publish", batch.to_string()).unwrap().is(200);
    site.await_log(&["snapshot"]);
    site.restart();
    let mut http = site.http(ADMIN);
    for _ in 0..MESSAGES / 100 {
        let claimed = http.call("POST /v1/queues/q/claim?max=100", "").unwrap().json();
        assert!(!claimed["messages"].as_array().unwrap().is_empty());
    }
}
