//! A URL with which no message can succeed counts as an endpoint that is down.

use super::{ALLOW, accepting, change, definition, publish, show, wait_count, wait_state};
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use serde_json::json;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener};

/// A TLS record with the fatal alert `handshake_failure`.
const ALERT: &str = "\x15\x03\x03\x00\x02\x02\x28";

/// The server sends `banner`, and then `response` unless it receives a TLS handshake.
fn costs_no_attempt(banner: &'static str, response: &'static str, problem: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut first = [0];
                stream.write_all(banner.as_bytes())?;
                stream.read_exact(&mut first)?;
                stream.write_all(if first == [22] { ALERT } else { response }.as_bytes())?;
                stream.shutdown(Shutdown::Write)?;
                io::copy(&mut stream, &mut io::sink())
            });
        }
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    publish(&site, "q", 3);
    site.http(ADMIN).call("PUT /v1/pushes/q", definition("q", &url, json!({}))).unwrap().is(201);
    until("a request has ended", || !show(&site, "q")["last_failure"].is_null());
    assert_eq!(show(&site, "q")["counts"]["failed"], 0);
    let shown = wait_state(&site, "q", "unreachable");
    assert!(shown.contains(problem), "{shown}");
    let endpoint = accepting();
    change(&site, "q", &json!({"url": endpoint.url()}));
    wait_count(&site, "q", "delivered", 3);
}

#[test]
fn plaintext_on_a_tls_port() {
    for response in ["", ALERT, "HTTP/1.0 400 Bad Request\r\n\r\nThis is an HTTPS port."] {
        costs_no_attempt("", response, "expects TLS. Change the URL from http:// to https://");
    }
}

#[test]
fn the_port_of_another_protocol() {
    costs_no_attempt("SSH-2.0-test\r\n", "", "is not an HTTP/1.1 server");
}

#[test]
fn a_redirect_that_applies_to_every_message() {
    costs_no_attempt("", "HTTP/1.1 302 X\r\nLocation: https://127.0.0.1/\r\n\r\n", "final URL");
    costs_no_attempt("", "HTTP/1.1 308 X\r\nLocation: /hooks/\r\n\r\n", "Location: /hooks/");
}

#[test]
fn a_dropped_connection_costs_an_attempt_at_a_working_port_that_also_has_tls() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut response = "HTTP/1.0 204 X\r\nConnection: close\r\n\r\n";
        for mut stream in listener.incoming().flatten() {
            let mut first = [0];
            if stream.read_exact(&mut first).is_ok() {
                let reply = if first == [22] { ALERT } else { std::mem::take(&mut response) };
                let _ = stream.write_all(reply.as_bytes());
                let _ = stream.shutdown(Shutdown::Write);
                let _ = io::copy(&mut stream, &mut io::sink());
            }
        }
    });
    let site = Site::start(ALLOW);
    site.declare("DECLARE queue:q max_attempts:1");
    site.http(ADMIN).call("PUT /v1/pushes/q", definition("q", &url, json!({}))).unwrap().is(201);
    for outcome in ["delivered", "failed"] {
        publish(&site, "q", 1);
        wait_count(&site, "q", outcome, 1);
    }
}
