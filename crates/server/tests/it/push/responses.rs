//! The format of a request, and what each response does to its message.

use super::{
    ALLOW, accepting, change, create, dead_letters, publish, publish_all, show, stat, wait_count,
    wait_empty, wait_state,
};
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

#[test]
fn a_request_has_the_properties_and_a_message_cannot_add_to_it() {
    let (endpoint, site) = (accepting(), Site::start(ALLOW));
    site.declare("DECLARE queue:q\nDECLARE exchange:x\nBIND exchange:x queue:q key:k");
    create(&site, "q", &endpoint, json!({"headers": {"Authorization": "Bearer configured"}}));
    let inject = "a%0D%0AX-Added:%201%0D%0A%0D%0APOST%20/second%20HTTP/1.1%0A";
    let head = format!(
        "exchange:x key:k content_type:text/plain content_encoding:identity \
         correlation_id:{inject} reply_to:queue:r app_id:shop timestamp:5 priority:3 ordering:k1 \
         h:traceparent=00-ab \
         hi:n=-5 h:Host=other h:authorization=own h:webhook-signature=v1 h:{inject}={inject}"
    );
    let mut client = site.text(ADMIN);
    let id = client.publish(&head, b"POST /third HTTP/1.1\r\n\r\n").unwrap();
    wait_empty(&mut client, "q");
    client.publish("queue:q", b"").unwrap();
    let requests = endpoint.wait_for(2);

    let is_constant = |name: &str| !name.starts_with("webhook-") && name != "user-agent";
    let headers = requests[0].headers.iter().filter(|(name, _)| is_constant(name));
    let headers: Vec<_> = headers.map(|(name, value)| format!("{name}: {value}")).collect();
    let value = "a%0D%0AX-Added: 1%0D%0A%0D%0APOST /second HTTP/1.1%0A";
    let expected = format!(
        "host: {}|authorization: Bearer configured|courant-message-id: {id}|courant-attempt: 1|\
         courant-exchange: x|courant-routing-key: k|content-type: text/plain|\
         content-encoding: identity|courant-correlation-id: {value}|courant-reply-to: queue:r|\
         courant-app-id: shop|courant-ordering-key: k1|courant-priority: 3|courant-timestamp: 5|\
         traceparent: 00-ab|courant-header-n: -5|courant-header-host: other|\
         courant-header-authorization: own|courant-header-webhook-signature: v1|\
         courant-header-a%0d%0ax-added%3a%201%0d%0a%0d%0apost%20%2fsecond%20http%2f1.1%0a: {value}|\
         content-length: 24",
        endpoint.address()
    );
    assert_eq!(headers, expected.split('|').collect::<Vec<_>>());
    assert_eq!(requests[0].body, "POST /third HTTP/1.1\r\n\r\n");
    assert_eq!(requests[0].header("webhook-signature").len(), "v1,".len() + 44);
    assert_eq!((&requests[1].line[..], &requests[1].body[..]), ("POST /hook HTTP/1.1", ""));
    assert_eq!(requests[1].header("content-type"), "application/octet-stream");
    assert_ne!(requests[0].header("webhook-id"), requests[1].header("webhook-id"));
    assert_eq!((endpoint.count(), endpoint.connections()), (2, 1));
}

#[test]
fn failures_are_retried_and_then_dead_lettered_with_their_reasons() {
    let elsewhere = accepting();
    let location = format!("Location: {}", elsewhere.url());
    let redirect =
        format!("HTTP 307: redirects are not followed, so use the final URL. {location}");
    let endpoint = Endpoint::start(move |request| match &request.body[..] {
        "echo" => Response::with(401, "", &request.header("authorization")),
        "endless-200" => Response::Endless("HTTP/1.1 200 OK\r\n\r\n", "x"),
        "endless-500" => {
            Response::Endless("HTTP/1.1 500 X\r\nTransfer-Encoding: chunked\r\n\r\n", "1\r\nx\r\n")
        }
        "endless-head" => Response::Endless("HTTP/1.1 200 OK\r\nX: ", "x"),
        "garbage" => Response::Raw("hello\r\n".to_owned()),
        "limited" => Response::status(503),
        "redirect" => Response::with(307, &location, ""),
        "reject" => Response::with(422, "Courant-Reject: no such order", ""),
        _ if request.header("courant-attempt") == "1" => Response::status(500),
        _ => Response::with(200, "", "fine"),
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:3 retry_delay:1");
    create(&site, "q", &endpoint, json!({"headers": {"Authorization": "Bearer configured"}}));
    let bodies = "echo endless-200 endless-500 endless-head garbage limited redirect reject second";
    let mut client = site.text(ADMIN);
    publish_all(&mut client, bodies.split(' ').map(|it| ("queue:q".to_owned(), it.to_owned())));
    let long = format!("HTTP 500: {}", "x".repeat(200));
    let expected = [
        ("echo", "HTTP 401: Bearer (hidden)"),
        ("endless-500", &long),
        ("endless-head", "the response ended within its headers, or they exceed 64 KiB"),
        ("garbage", "the response is not valid HTTP/1.1: invalid HTTP version"),
        ("limited", "HTTP 503"),
        ("redirect", &redirect),
        ("reject", "no such order"),
    ];
    let expected = expected.map(|(body, reason)| (body.to_owned(), reason.to_owned()));
    assert_eq!(dead_letters(&mut client, "q", 7), expected);
    wait_empty(&mut client, "q");
    let requests = endpoint.requests();
    for (body, attempts) in [("limited", 3), ("second", 2), ("reject", 1), ("endless-200", 1)] {
        let own: Vec<_> = requests.iter().filter(|it| it.body == body).collect();
        assert_eq!(own.len(), attempts, "{body}");
        assert!(own.iter().all(|it| it.header("webhook-id") == own[0].header("webhook-id")));
    }
    assert_eq!(elsewhere.connections(), 0, "the redirect was followed");
}

#[test]
fn a_timeout_is_a_failed_attempt_and_the_default_retry_waits() {
    let (endpoint, site) = (Endpoint::start(|_| Response::Silence), Site::start(ALLOW));
    site.declare("DECLARE queue:q max_attempts:2");
    create(&site, "q", &endpoint, json!({"timeout": "100ms"}));
    publish(&site, "q", 1);
    wait_count(&site, "q", "failed", 2);
    let letters = dead_letters(&mut site.text(ADMIN), "q", 1);
    assert_eq!(letters, [("0".to_owned(), "no response within 100ms".to_owned())]);
    let push = show(&site, "q");
    let responses = push["responses"].as_array().unwrap().iter();
    let failed = responses.filter(|it| it["outcome"] == "failed");
    let times: Vec<_> = failed.map(|it| it["at"].as_u64().unwrap()).collect();
    assert!(times[0] >= times[1] + 500, "{push}");
    assert!(push["current_concurrency"].as_u64() <= Some(2), "{push}");
}

#[test]
fn retry_after_stops_the_subscription_and_is_no_failed_attempt() {
    let count = AtomicUsize::new(0);
    let endpoint = Endpoint::start(move |_| match count.fetch_add(1, Ordering::SeqCst) {
        0 => Response::with(429, "Retry-After: 1", ""),
        4 => Response::with(503, "Retry-After: 999999", ""),
        _ => Response::status(204),
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 5);
    create(&site, "q", &endpoint, json!({"concurrency": 1}));
    wait_count(&site, "q", "throttled", 2);
    assert!(wait_state(&site, "q", "throttled").contains("3600 s"));
    let mut client = site.text(ADMIN);
    until("the messages wait in the queue", || stat(&mut client, "q", "ready") == 2);
    change(&site, "q", &json!({"timeout": "20s"}));
    let requests = endpoint.wait_for(7);
    assert!(requests[1].at - requests[0].at >= Duration::from_secs(1));
    assert_eq!(requests.iter().map(|it| &it.body[..]).collect::<String>(), "0012334");
    assert!(requests.iter().all(|it| it.header("courant-attempt") == "1"));
}

#[test]
fn gone_pauses_the_subscription_across_a_crash() {
    let is_gone = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&is_gone);
    let endpoint = Endpoint::start(move |_| {
        Response::status(if seen.load(Ordering::SeqCst) { 410 } else { 204 })
    });
    let mut site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1 auto_delete:yes");
    publish(&site, "q", 50);
    create(&site, "q", &endpoint, json!({"concurrency": 1}));
    assert!(wait_state(&site, "q", "paused").contains("410"));
    site.kill();
    wait_state(&site, "q", "paused");
    until("all messages are ready", || stat(&mut site.text(ADMIN), "q", "ready") == 50);
    let tried: BTreeSet<_> = endpoint.requests().into_iter().map(|it| it.body).collect();
    assert!(tried.len() <= 32, "{tried:?}");
    is_gone.store(false, Ordering::SeqCst);
    change(&site, "q", &json!({"paused": false}));
    wait_count(&site, "q", "delivered", 50);
}

#[test]
fn an_outage_creates_no_dead_letters() {
    let mut endpoint = accepting();
    endpoint.disappear();
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 20);
    create(&site, "q", &endpoint, json!({"concurrency": 2}));
    assert!(wait_state(&site, "q", "unreachable").contains("cannot connect"));
    wait_count(&site, "q", "unreachable", 3);
    assert_eq!(show(&site, "q")["current_concurrency"], 1);
    endpoint.come_back();
    wait_count(&site, "q", "delivered", 20);
    wait_state(&site, "q", "active");
    assert!(endpoint.requests().iter().all(|it| it.header("courant-attempt") == "1"));
}

#[test]
fn a_stale_connection_is_no_failed_attempt() {
    let endpoint =
        Endpoint::start(|it| if it.reuses > 0 { Response::Close } else { Response::status(204) });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 40);
    create(&site, "q", &endpoint, json!({}));
    wait_count(&site, "q", "delivered", 40);
    assert!(endpoint.count() > 40 && show(&site, "q")["last_failure"].is_null());
}

#[test]
fn messages_that_crash_the_handler_use_up_their_attempts() {
    let endpoint =
        Endpoint::start(
            |it| if it.body == "good" { Response::status(204) } else { Response::Close },
        );
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:2 retry_delay:1");
    create(&site, "q", &endpoint, json!({"concurrency": 1}));
    let mut client = site.text(ADMIN);
    // The first crash happens on the connection that this message leaves open.
    client.publish("queue:q", b"good").unwrap();
    publish(&site, "q", 8);
    let letters = dead_letters(&mut client, "q", 8);
    let reason = "the endpoint closed the connection without a response";
    assert!(letters.iter().all(|it| it.1 == reason), "{letters:?}");
    client.publish("queue:q", b"good").unwrap();
    wait_count(&site, "q", "delivered", 2);
    assert_eq!(show(&site, "q")["counts"]["failed"], 16);
}

#[test]
fn concurrency_and_rate_are_reached_and_not_exceeded() {
    // Each response needs four concurrent requests, and takes longer than the queue's lease.
    let barrier = Barrier::new(4);
    let slow = Endpoint::start(move |_| {
        barrier.wait();
        std::thread::sleep(Duration::from_millis(300));
        Response::status(204)
    });
    let (limited, site) = (accepting(), Site::start(ALLOW));
    site.declare("DECLARE queue:slow visibility:100 max_attempts:1\nDECLARE queue:limited");
    publish(&site, "slow", 12);
    publish(&site, "limited", 21);
    let start = std::time::Instant::now();
    create(&site, "slow", &slow, json!({"concurrency": 4}));
    create(&site, "limited", &limited, json!({"rate": 20}));
    assert!(limited.wait_for(21)[20].at - start >= Duration::from_millis(980));
    wait_count(&site, "slow", "delivered", 12);
    wait_empty(&mut site.text(ADMIN), "slow");
    assert_eq!((slow.count(), slow.connections()), (12, 4));
    assert_eq!(stat(&mut site.text(ADMIN), "slow/dead", "ready"), 0);
}

#[test]
fn an_endpoint_that_stalls_leaves_the_other_messages_in_the_queue() {
    let endpoint = Endpoint::start(|request| {
        let is_fast = request.body.parse::<usize>().unwrap() < 1000;
        if is_fast { Response::status(204) } else { Response::Silence }
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q");
    publish(&site, "q", 1500);
    create(&site, "q", &endpoint, json!({"concurrency": 4, "timeout": "10m"}));
    endpoint.wait_for(1004);
    let mut client = site.text(ADMIN);
    until("the prefetched messages are returned", || stat(&mut client, "q", "open") == 4);
    let rest = client.drain("q").unwrap();
    assert_eq!((rest.len(), rest.iter().map(|it| it.attempt).max()), (496, Some(1)));
}

#[test]
fn a_repeat_is_marked_and_an_escaped_token_is_hidden() {
    let endpoint = Endpoint::start(|request| match (&request.body[..], request.reuses) {
        ("first", _) => Response::status(204),
        (_, 0) => Response::with(500, "", &request.header("authorization").replace('/', r"\/")),
        _ => Response::Close,
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    create(&site, "q", &endpoint, json!({"headers": {"Authorization": "Bearer abcdef/ghijkl"}}));
    let mut client = site.text(ADMIN);
    for body in ["first", "second"] {
        publish_all(&mut client, [("queue:q".to_owned(), body.to_owned())]);
        wait_empty(&mut client, "q");
    }
    assert_eq!(dead_letters(&mut client, "q", 1)[0].1, r"HTTP 500: Bearer (hidden)");
    let marks = endpoint.requests().into_iter().map(|it| it.header("courant-redelivered"));
    assert_eq!(marks.collect::<Vec<_>>(), ["", "", "maybe"]);
}
