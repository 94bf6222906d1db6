//! `push.ca_file` can contain an endpoint's own certificate, as `openssl req -x509` creates it.

use super::{ALLOW, definition, publish, wait_count, wait_state};
use courant_e2e::broker::site::{ADMIN, Site};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

/// Starts an endpoint that accepts one message, and returns its URL and its certificate.
fn endpoint(common_name: &str, last_year: i32) -> (String, String) {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let certificate = params.self_signed(&key).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into());
    let (config, listener) = (Arc::new(config.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("https://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut tls =
                StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), socket);
            if tls.read_exact(&mut [0]).is_ok() {
                let _ = tls.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
                let _ = io::copy(&mut tls, &mut io::sink());
            }
        }
    });
    (url, certificate.pem())
}

#[test]
fn a_listed_certificate_is_trusted_for_its_name_until_it_expires() {
    let endpoints = [
        ("unlisted", endpoint("127.0.0.1", 3000)),
        ("valid", endpoint("127.0.0.1", 3000)),
        ("expired", endpoint("127.0.0.1", 2000)),
        ("misnamed", endpoint("other", 3000)),
    ];
    let mut ca = tempfile::NamedTempFile::new().unwrap();
    for (_, (_, certificate)) in &endpoints[1..] {
        ca.write_all(certificate.as_bytes()).unwrap();
    }
    let site = Site::start(&format!("{ALLOW}\npush.ca_file = '{}'", ca.path().display()));
    for (queue, (url, _)) in &endpoints {
        site.declare(&format!("DECLARE queue:{queue}"));
        publish(&site, queue, 1);
        let push = definition(queue, url, json!({}));
        site.http(ADMIN).call(&format!("PUT /v1/pushes/{queue}"), push).unwrap().is(201);
    }
    wait_count(&site, "valid", "delivered", 1);
    for (queue, cause) in
        [("unlisted", "push.ca_file"), ("expired", "has expired"), ("misnamed", "this host")]
    {
        let reason = wait_state(&site, queue, "unreachable");
        assert!(reason.contains(cause), "{reason}");
    }
}
