//! A few bad messages do not stop the others, and a struggling endpoint costs no message.

use super::{
    ALLOW, change, create, dead_letters, definition, publish, publish_all, show, wait_count,
    wait_state,
};
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Starts a webhook whose queue begins with `count` messages that always get `response`.
fn start(settings: &str, fields: Value, count: usize, response: Response) -> (Site, Endpoint) {
    let endpoint = Endpoint::start(move |request| {
        if request.body == "bad" { response.clone() } else { Response::status(204) }
    });
    let site = Site::start(ALLOW);
    site.declare(&format!("DECLARE queue:q {settings}"));
    publish_all(&mut site.text(ADMIN), vec![("queue:q".to_owned(), "bad".to_owned()); count]);
    create(&site, "q", &endpoint, fields);
    (site, endpoint)
}

#[test]
fn retries_that_time_out_leave_slots_for_new_messages() {
    for (concurrency, count) in [(8, 4), (8, 12), (1, 3)] {
        let fields = json!({"concurrency": concurrency, "timeout": "200ms"});
        let (site, _endpoint) = start("retry_delay:1", fields, count, Response::Silence);
        wait_count(&site, "q", "failed", 4);
        publish(&site, "q", 20);
        wait_count(&site, "q", "delivered", 20);
    }
}

#[test]
fn slow_messages_do_not_block_a_webhook_after_an_outage() {
    let fields = json!({"timeout": "10m", "paused": true});
    let (site, mut endpoint) = start("", fields, 3, Response::Silence);
    endpoint.disappear();
    publish(&site, "q", 20);
    change(&site, "q", &json!({"paused": false}));
    wait_state(&site, "q", "unreachable");
    endpoint.come_back();
    wait_count(&site, "q", "delivered", 20);
}

#[test]
fn many_messages_that_are_always_throttled_do_not_stop_the_others() {
    let responses = [Response::status(429), Response::with(429, "Retry-After: 1", "")];
    let webhooks = responses.map(|response| start("", json!({}), 30, response));
    for (site, _) in &webhooks {
        publish(site, "q", 100);
    }
    for (site, _) in &webhooks {
        wait_count(site, "q", "delivered", 100);
    }
}

#[test]
fn an_outage_with_error_responses_creates_no_dead_letters() {
    let count = AtomicUsize::new(0);
    let endpoint = Endpoint::start(move |_| match count.fetch_add(1, Ordering::SeqCst) {
        0..50 => Response::status(502),
        50..100 => Response::Close,
        _ => Response::status(204),
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:3 retry_delay:200");
    publish(&site, "q", 30);
    create(&site, "q", &endpoint, json!({}));
    wait_count(&site, "q", "delivered", 30);
}

#[test]
fn a_resume_gets_past_many_messages_that_are_gone() {
    let (site, _endpoint) = start("", json!({}), 100, Response::status(410));
    wait_state(&site, "q", "paused");
    publish(&site, "q", 20);
    change(&site, "q", &json!({"paused": false}));
    wait_count(&site, "q", "delivered", 20);
}

#[test]
fn retries_leave_part_of_the_rate_for_new_messages() {
    let (site, _endpoint) = start("retry_delay:1", json!({"rate": 20}), 3, Response::status(500));
    publish(&site, "q", 10);
    wait_count(&site, "q", "delivered", 10);
}

#[test]
fn a_message_that_is_always_throttled_is_the_only_dead_letter() {
    let response = Response::with(429, "Retry-After: 1", "");
    let (site, _endpoint) = start("max_attempts:2", json!({"concurrency": 1}), 1, response);
    publish(&site, "q", 100);
    wait_count(&site, "q", "delivered", 100);
    let letters = dead_letters(&mut site.text(ADMIN), "q", 1);
    assert_eq!(letters, [("bad".to_owned(), "HTTP 429".to_owned())]);
}

#[test]
fn gone_for_one_message_does_not_pause_a_webhook_whose_other_messages_succeed() {
    let fields = json!({"concurrency": 1});
    let (site, _endpoint) = start("max_attempts:1", fields, 1, Response::status(410));
    wait_state(&site, "q", "paused");
    publish(&site, "q", 20);
    change(&site, "q", &json!({"paused": false}));
    wait_count(&site, "q", "delivered", 20);
    let letters = dead_letters(&mut site.text(ADMIN), "q", 1);
    assert_eq!(letters, [("bad".to_owned(), "HTTP 410".to_owned())]);
    assert_eq!(show(&site, "q")["state"], "active");
}

#[test]
fn too_many_requests_without_retry_after_backs_off_and_uses_no_attempt() {
    let count = AtomicUsize::new(0);
    let endpoint = Endpoint::start(move |_| {
        let is_limited = (5..9).contains(&count.fetch_add(1, Ordering::SeqCst));
        Response::status(if is_limited { 429 } else { 204 })
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 50);
    create(&site, "q", &endpoint, json!({"concurrency": 1}));
    let requests = endpoint.wait_for(10);
    assert!(requests[9].at - requests[5].at >= Duration::from_millis(200));
    wait_count(&site, "q", "delivered", 50);
}

#[test]
fn a_rejected_message_of_a_default_queue_is_kept() {
    let (site, _endpoint) = start("", json!({}), 1, Response::with(422, "Courant-Reject: no", ""));
    assert_eq!(dead_letters(&mut site.text(ADMIN), "q", 1), [("bad".to_owned(), "no".to_owned())]);
}

#[test]
fn an_endpoint_that_requires_a_client_certificate_uses_no_attempt() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, issued.cert.pem()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![issued.cert.der().clone()], key.into());
    let (config, listener) = (Arc::new(config.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("https://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let _ = tls.complete_io(&mut stream);
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    let site = Site::start(&format!("{ALLOW}\npush.ca_file = '{}'", ca.path().display()));
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 1);
    site.http(ADMIN).call("PUT /v1/pushes/q", definition("q", &url, json!({}))).unwrap().is(201);
    until("a request has ended", || !show(&site, "q")["last_failure"].is_null());
    assert_eq!(show(&site, "q")["counts"]["failed"], 0);
    assert!(wait_state(&site, "q", "unreachable").contains("client certificate"));
}
