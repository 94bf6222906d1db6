//! Clients behind a load balancer or a reverse proxy keep their own addresses.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, authorization};
use courant_e2e::client::Client;
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;

const TRUSTED: &str = "[proxy]\ntrusted = ['127.0.0.0/8', '10.0.0.1']";
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Logs in on every listener after sending a header, and returns whether each login worked.
fn log_in(site: &Site, header: &[u8], password: &str) -> [bool; 4] {
    let addresses = site.addresses();
    let mut text = Client::raw(addresses.native).unwrap();
    let connect = format!("CONNECT {{\"user\":\"{ADMIN}\",\"password\":\"{password}\"}}\n");
    // The header may arrive in pieces, or together with the client's first bytes.
    let (start, rest) = header.split_at(header.len().min(3));
    text.send(start).unwrap();
    text.send(&[rest, connect.as_bytes()].concat()).unwrap();
    let (mut amqp, mut http) =
        (Amqp::raw(addresses.amqp).unwrap(), Http::connect(addresses.http).unwrap());
    let mut mqtt = Mqtt::raw(addresses.mqtt, Version::V5).unwrap();
    amqp.send(header).and(http.send(header)).and(mqtt.send(header)).unwrap();
    http.headers += &authorization(ADMIN, password);
    let hello = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
    [
        text.raw_line().is_ok_and(|line| line.starts_with(b"OK")),
        amqp.open_as(ADMIN, password).is_ok(),
        mqtt.log_in(&hello, ADMIN, password).is_ok_and(|(reason, _)| reason == 0),
        http.call("GET /v1/me", "").is_ok_and(|reply| reply.status == 200),
    ]
}

#[test]
fn a_proxy_header_gives_each_client_its_own_address_on_every_listener() {
    let site = Site::start(TRUSTED);
    let guesser = b"PROXY TCP4 192.0.2.66 192.0.2.1 4000 5672\r\n";
    for attempt in 0..8 {
        assert_eq!(log_in(&site, guesser, &format!("wrong{attempt}")), [false; 4]);
    }
    site.await_log(&["login refused", "192.0.2.66", "locked-out"]);
    // It has a type-length-value field after the addresses.
    let v2 = [
        V2,
        &[0x21, 0x11, 0, 16, 192, 0, 2, 7, 192, 0, 2, 1, 0x0f, 0xa0, 0x16, 0x28, 0x04, 0, 1, 0],
    ]
    .concat();
    let local = [V2, &[0x20, 0, 0, 0]].concat();
    let local_with_family = [V2, &[0x20, 0x11, 0, 0]].concat();
    let headers: [(&[u8], _); 7] = [
        (b"PROXY UNKNOWN a b c d e f g\r\n", "127.0.0.1"),
        (&local_with_family, "127.0.0.1"),
        (b"PROXY TCP6 2001:db8::7 2001:db8::1 4000 5672\r\n", "2001:db8::7"),
        (&v2, "192.0.2.7"),
        (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
        (&local, "127.0.0.1"),
        (b"", "127.0.0.1"),
    ];
    for (header, source) in headers {
        assert_eq!(log_in(&site, header, PASSWORD), [true; 4], "{source}");
        for protocol in ["text", "amqp", "mqtt"] {
            site.await_log(&["logged in", source, protocol]);
        }
    }
    assert_eq!(log_in(&site, b"PROXY TCP4 nonsense\r\n", PASSWORD), [false; 4]);
    site.await_log(&["invalid PROXY header"]);
}

#[test]
fn other_addresses_cannot_state_a_source() {
    let site = Site::start("");
    assert_eq!(
        log_in(&site, b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 5672\r\n", PASSWORD),
        [false; 4]
    );
    site.await_log(&["PROXY header", "proxy.trusted"]);
    site.http("stranger").call("GET /v1/me\nX-Forwarded-For: 192.0.2.7", "").unwrap().is(401);
    site.await_log(&["login refused", "stranger", "127.0.0.1"]);
}

#[test]
fn forwarded_headers_count_from_the_nearest_proxy() {
    let site = Site::start(TRUSTED);
    let request =
        "GET /v1/me\nX-Forwarded-For: 203.0.113.9, 192.0.2.7:4000\nX-Forwarded-For: 10.0.0.1";
    site.http("stranger").call(request, "").unwrap().is(401);
    site.await_log(&["login refused", "stranger", "192.0.2.7"]);
    let request = "PUT /v1/queues/q\nOrigin: https://mq.example";
    site.http(ADMIN).call(request, "{}").unwrap().is(403);
    site.http(ADMIN)
        .call(&format!("{request}\nX-Forwarded-Host: mq.example"), "{}")
        .unwrap()
        .is(204);
}

#[test]
fn routes_are_also_served_under_the_base_path() {
    let site = Site::start("[http]\nbase_path = '/mq/'\nidle_timeout = '2s'");
    let mut http = site.http(ADMIN);
    http.call("PUT /mq/v1/queues/a%2Fb", "{}").unwrap().is(204);
    assert_eq!(http.call("GET /v1/queues/a%2Fb", "").unwrap().json()["name"], "a/b");
    assert_eq!(http.call("GET /mq", "").unwrap().status, 307);
    assert!(http.head.contains("location: /mq/"), "{}", http.head);
    for (path, status) in
        [("/mq/", 200), ("/mq/app.js", 200), ("/mq/docs", 200), ("/mqx/docs", 404)]
    {
        assert_eq!(http.call(&format!("GET {path}"), "").unwrap().status, status, "{path}");
    }
    // The default would outlast the client's 30 seconds.
    http.rest().unwrap();
}
