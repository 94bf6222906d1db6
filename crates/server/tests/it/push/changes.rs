//! The allowlist's wiring, and changes of definitions and permissions while a webhook runs.

use super::{
    ALLOW, accepting, change, create, definition, publish, stat, wait_count, wait_empty, wait_state,
};
use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::until;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use serde_json::json;

#[test]
fn only_allowed_targets_are_accepted_and_dialed() {
    let (allowed, other) = (accepting(), accepting());
    let allow = format!("push.allow = ['{}']", allowed.address());
    let site = Site::start("");
    site.declare("DECLARE queue:q");
    let denied = |url: &str| {
        let definition = definition("q", url, json!({}));
        let problem = site.http(ADMIN).call("PUT /v1/pushes/denied", definition).unwrap().is(403);
        problem["detail"].as_str().unwrap().to_owned()
    };
    let line = format!("allow = [\"{}\"]", allowed.address());
    assert!(denied(&allowed.url()).contains(&line));
    site.reload(&allow);
    assert!(denied(&other.url()).contains("push.allow"));
    create(&site, "q", &allowed, json!({}));
    publish(&site, "q", 1);
    wait_count(&site, "q", "delivered", 1);

    // The pooled connection must not outlive its entry.
    site.reload(&format!("push.allow = ['{}']", other.address()));
    assert!(wait_state(&site, "q", "denied").contains("push.allow"));
    publish(&site, "q", 1);
    site.http(ADMIN).call("POST /v1/pushes/q/test", "").unwrap().is(403);
    assert_eq!((allowed.count(), stat(&mut site.text(ADMIN), "q", "ready")), (1, 1));

    site.reload(ALLOW);
    assert_eq!(allowed.wait_for(2)[1].connection, 1);
    let own = site.addresses();
    for address in [own.native, own.http, own.amqp, own.mqtt] {
        assert!(denied(&format!("http://{address}/")).contains("own ports"), "{address}");
    }
    assert_eq!(other.connections(), 0);
}

#[test]
fn a_proxy_from_the_environment_is_ignored() {
    let (endpoint, proxy) = (accepting(), accepting());
    let url = format!("http://{}", proxy.address());
    let site = Site::launched(ALLOW, |it| it.with("http_proxy", &url).with("ALL_PROXY", &url));
    site.declare("DECLARE queue:q");
    create(&site, "q", &endpoint, json!({"paused": true}));
    let response = site.http(ADMIN).call("POST /v1/pushes/q/test", "").unwrap().is(200);
    assert_eq!((&response["outcome"], &response["status"]), (&json!("delivered"), &json!(204)));
    assert_eq!(endpoint.requests()[0].header("courant-test"), "yes");
    assert_eq!(proxy.connections(), 0);
}

#[test]
fn a_new_definition_does_not_wait_for_a_silent_endpoint() {
    let (silent, endpoint) = (Endpoint::start(|_| Response::Silence), accepting());
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 5);
    create(&site, "q", &silent, json!({"concurrency": 1, "timeout": "10m"}));
    silent.wait_for(1);
    change(&site, "q", &json!({"concurrency": 3, "headers": {"X-Version": "2"}}));
    assert_eq!(silent.wait_for(3)[2].header("x-version"), "2");
    change(&site, "q", &json!({"url": endpoint.url(), "headers": {}}));
    assert!(endpoint.wait_for(5).iter().all(|it| it.header("x-version").is_empty()));
    let mut client = site.text(ADMIN);
    wait_empty(&mut client, "q");

    site.http(ADMIN).call("DELETE /v1/pushes/q", "").unwrap().is_empty(204);
    until("the queue has no consumer", || stat(&mut client, "q", "subscriptions") == 0);
    assert_eq!((silent.count(), endpoint.count()), (3, 5));
}

#[test]
fn a_webhook_follows_its_owners_permissions_and_its_queue() {
    let with = |grants: &str| format!("{ALLOW}\n{}", user("app", grants));
    let (endpoint, site) = (accepting(), Site::start(&with(&all_on("'q'"))));
    site.declare("DECLARE queue:q");
    let definition = definition("q", &endpoint.url(), json!({}));
    site.http("app").call("PUT /v1/pushes/q", definition).unwrap().is(201);
    let mut client = site.text(ADMIN);
    let revocations = [with("configure = ['q']"), with("consume = ['q']"), ALLOW.to_owned()];
    let causes = ["lacks the consume permission on queue", "lacks the configure", "no longer"];
    for (sent, (revoked, cause)) in revocations.iter().zip(causes).enumerate() {
        site.reload(revoked);
        let problem = wait_state(&site, "q", "unauthorized");
        assert!(problem.starts_with(&format!("user \"app\" {cause}")), "{problem}");
        publish(&site, "q", 1);
        assert_eq!((stat(&mut client, "q", "ready"), endpoint.count()), (1, sent));
        site.reload(&with(&all_on("'q'")));
        wait_empty(&mut client, "q");
    }
    site.declare("DELETE queue:q");
    wait_state(&site, "q", "no_queue");
    site.declare("DECLARE queue:q");
    publish(&site, "q", 1);
    endpoint.wait_for(4);
}

#[test]
fn a_shutdown_is_no_failed_attempt_and_repeats_nothing_that_was_delivered() {
    let endpoint = Endpoint::start(|request| {
        let is_stuck = request.body == "0" && request.header("courant-redelivered").is_empty();
        if is_stuck { Response::Silence } else { Response::status(204) }
    });
    let mut site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 10);
    create(&site, "q", &endpoint, json!({"timeout": "10m"}));
    wait_count(&site, "q", "delivered", 9);
    endpoint.wait_for(10);
    site.restart();
    wait_empty(&mut site.text(ADMIN), "q");
    let requests = endpoint.requests();
    assert_eq!((requests.len(), &requests[10].body[..]), (11, "0"));
}

#[test]
fn a_paused_webhook_keeps_its_queue_until_it_is_removed() {
    let (endpoint, mut site) = (accepting(), Site::start(ALLOW));
    site.declare("DECLARE queue:q");
    create(&site, "q", &endpoint, json!({"paused": true}));
    site.declare("DELETE queue:q\nDECLARE queue:q expires:100");
    publish(&site, "q", 1);
    site.restart();
    site.declare("DECLARE queue:later expires:200");
    let mut client = site.text(ADMIN);
    until("the other queue has expired", || client.line("STATS queue:later").is_err());
    assert_eq!(stat(&mut client, "q", "ready"), 1);
    site.http(ADMIN).call("DELETE /v1/pushes/q", "").unwrap().is_empty(204);
    until("the queue has expired", || client.line("STATS queue:q").is_err());
}
