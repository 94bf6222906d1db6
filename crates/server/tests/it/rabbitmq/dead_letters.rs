//! The routing and the history of dead letters.

use courant_wire::amqp::Basic;
use serde_json::json;

use super::program::{headers, start};

const INTERNAL: u8 = 8;

#[test]
fn an_internal_exchange_routes_dead_letters() {
    let (_broker, mut it) = start();
    it.exchange("x", "fanout", INTERNAL, &json!({})).unwrap();
    it.queue("q", &json!({"x-dead-letter-exchange": "x"}));
    it.queues(&["dead"]);
    it.bind("x", "dead", "", &json!({}));
    it.send("q", "m");
    it.kill("q");
    assert_eq!(it.get("dead").body(), "m");
}

#[test]
fn a_headers_exchange_sees_the_reason() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-dead-letter-exchange": "amq.headers"}));
    it.queues(&["rejected", "expired"]);
    for reason in ["rejected", "expired"] {
        let filter = json!({"x-match": "all-with-x", "x-first-death-reason": reason});
        it.bind("amq.headers", reason, "", &filter);
    }
    it.send("q", "m");
    it.kill("q");
    assert_eq!((it.get("rejected").body(), it.ready("expired")), ("m".into(), 0));
}

#[test]
fn a_dead_letter_keeps_all_routing_keys() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-dead-letter-exchange": "amq.direct"}));
    for key in ["copy", "blind"] {
        it.queues(&[key]);
    }
    it.exchange("x", "direct", 0, &json!({})).unwrap();
    it.bind("x", "q", "a", &json!({}));
    it.bind("amq.direct", "copy", "b", &json!({}));
    it.bind("amq.direct", "blind", "c", &json!({}));
    it.send_with(("x", "a"), &json!({"CC": ["b"], "BCC": ["c"]}), "m");
    it.kill("q");
    for queue in ["copy", "blind"] {
        let headers = headers(&it.get(queue));
        assert_eq!(headers["x-death"][0]["routing-keys"], json!(["a", "b"]));
        assert!(headers.get("BCC").is_none());
    }
}

#[test]
fn the_history_survives_many_queues_and_republishing() {
    let (_broker, mut it) = start();
    for level in 0..28 {
        let next = format!("wait{}", level + 1);
        let arguments = json!({
            "x-message-ttl": 0,
            "x-dead-letter-exchange": "",
            "x-dead-letter-routing-key": next,
        });
        it.queue(&format!("wait{level}"), &arguments);
    }
    it.queues(&["wait28"]);
    it.send_with(
        ("", "wait0"),
        &json!({"dead-letter-note": "own", "dead-letter-queue": "own"}),
        "m",
    );
    let first = it.get("wait28");
    let basic = Basic { headers: first.basic().headers, ..Basic::default() };
    it.publish(("", "wait27"), basic, "m").unwrap();
    let headers = headers(&it.get("wait28"));
    let deaths = headers["x-death"].as_array().unwrap();
    assert_eq!(
        (deaths.len(), &deaths[0]["count"], &deaths[27]["queue"]),
        (28, &json!(2), &json!("wait0"))
    );
    assert_eq!(headers["x-first-death-queue"], "wait0");
    assert_eq!([&headers["dead-letter-note"], &headers["dead-letter-queue"]], ["own"; 2]);
}

#[test]
fn closing_the_channel_counts_toward_the_delivery_limit() {
    let (_broker, mut it) = start();
    let arguments = json!({"x-queue-type": "quorum", "x-delivery-limit": 2,
                           "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"});
    it.queue("q", &arguments);
    it.queues(&["dead"]);
    it.send_with(("", "q"), &json!({"x-delivery-count": 7}), "m");
    for count in 0..3 {
        assert_eq!(headers(&it.get("q")), json!({"x-delivery-count": count}));
        it.reopen(true);
    }
    assert_eq!(headers(&it.get("dead"))["x-first-death-reason"], "delivery_limit");
}

#[test]
fn a_full_target_passes_a_dead_letter_on_to_its_own_exchange() {
    let (_broker, mut it) = start();
    let to = |queue| json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue});
    let mut full = to("last");
    (full["x-max-length"], full["x-overflow"]) = (0.into(), "reject-publish-dlx".into());
    it.queue("first", &to("full"));
    it.queue("full", &full);
    it.queues(&["last"]);
    it.send("first", "m");
    it.kill("first");
    assert_eq!(it.get("last").body(), "m");
    assert!(it.drain("full").is_empty());
}

#[test]
fn the_last_death_names_the_latest_exchange() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-dead-letter-exchange": "amq.fanout"}));
    it.bind("amq.fanout", "q", "", &json!({}));
    it.send("q", "m");
    it.kill("q");
    it.kill("q");
    let headers = headers(&it.get("q"));
    assert_eq!(headers["x-first-death-exchange"], "");
    assert_eq!(headers["x-last-death-exchange"], "amq.fanout");
}
