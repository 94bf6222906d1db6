//! Logins, the guards of the HTTP listener, and the services that need no login.

use courant_e2e::broker::site::{all_on, user};

use super::*;

#[test]
fn a_call_needs_valid_credentials_but_a_health_check_does_not() {
    let (site, _) = start();
    let anonymous = Grpc::connect(site.addresses().http);
    let status = anonymous.open("PublishStream").end();
    status.is(UNAUTHENTICATED, "CREDENTIALS_REQUIRED");
    assert!(status.message.ends_with("authorization metadata"), "{status:?}");
    connect(&site, "nobody").open("Consume").end().is(UNAUTHENTICATED, "BAD_CREDENTIALS");
    assert_eq!(anonymous.request(CHECK, &()).receive_bytes().unwrap(), SERVING);
    anonymous.request(CHECK, &"other.Service".to_owned()).end().is(NOT_FOUND, "BAD_OPTION");
}

#[test]
fn streams_end_when_access_is_revoked() {
    let (keeps, loses) = (user("keeps", &all_on("'#'")), user("keeps", "publish = ['#']"));
    let site = Site::start(&(user("gone", &all_on("'#'")) + &keeps));
    site.declare("DECLARE queue:q\nDECLARE topic:t");
    let (gone, keeps) = (connect(&site, "gone"), connect(&site, "keeps"));
    let mut publisher = gone.open("PublishStream");
    publisher.send(&batch("queue:q", &[]));
    let mut calls = [publisher, consume(&gone, "queue:q", 0), consume(&keeps, "queue:q", 0)];
    for call in &mut calls {
        call.receive_bytes().unwrap();
    }
    let mut live = [subscribe(&gone, "topic:t"), subscribe(&keeps, "topic:t")];
    let claim = pb::ClaimRequest { queue: "q".into(), timeout_ms: 60_000, ..Default::default() };
    let mut waiting = keeps.request("Claim", &claim);
    keeps.call::<()>("List", &()).unwrap();
    site.reload(&loses);
    waiting.end().is(PERMISSION_DENIED, "NOT_ALLOWED");
    let [publisher, consumer, denied] = &mut calls;
    publisher.end().is(UNAUTHENTICATED, "ACCESS_REVOKED");
    for call in [consumer, &mut live[0]] {
        // The broker cancels the subscription first, and then closes the session.
        assert!([PERMISSION_DENIED, UNAUTHENTICATED].contains(&call.end().code));
    }
    denied.end().is(PERMISSION_DENIED, "NOT_ALLOWED");
    live[1].end().is(PERMISSION_DENIED, "NOT_ALLOWED");
}

#[test]
fn the_host_check_and_the_rate_limit_apply() {
    let site = Site::start("http.hosts = ['broker.example']\nhttp.requests_per_second = 2");
    let mut client = connect(&site, ADMIN);
    let limited = (0..10_000).find_map(|_| client.call::<()>("Stats", &()).err());
    limited.unwrap().is(RESOURCE_EXHAUSTED, "TOO_MANY_REQUESTS");
    for _ in 0..10 {
        assert_eq!(client.request(CHECK, &()).receive_bytes().unwrap(), SERVING);
    }
    client.host = "other.example".to_owned();
    client.open("Stats").end().is(PERMISSION_DENIED, "HOST_NOT_ALLOWED");
}

#[test]
fn plaintext_is_rejected_if_tls_is_required() {
    let directory = tempfile::tempdir().unwrap();
    let pem = directory.path().join("tls.pem");
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    std::fs::write(&pem, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
    let pem = pem.to_str().unwrap();
    let flags = ["--tls-certificate", pem, "--tls-key", pem, "--native-tls-required"];
    let site = Site::launched("", |launch| launch.arguments(&flags));
    connect(&site, ADMIN).open("Stats").end().is(FAILED_PRECONDITION, "TLS_REQUIRED");
}

#[test]
fn health_follows_readiness() {
    let (site, client) = start();
    let service = "courant.v1.BrokerService".to_owned();
    let mut watch = client.request("grpc.health.v1.Health/Watch", &service);
    assert_eq!(watch.receive_bytes().unwrap(), SERVING);
    site.reload(&format!("limits.disk_free_min_bytes = '1024 TiB'\n{}", user("other", "")));
    assert_eq!(watch.receive_bytes().unwrap(), NOT_SERVING);
    assert_eq!(client.request(CHECK, &()).receive_bytes().unwrap(), NOT_SERVING);
    assert_eq!(site.http(ADMIN).call("GET /readyz", "").unwrap().status, 503);
    assert_eq!(errors(&try_publish(&client, &batch("queue:q", &["x"])).unwrap()), ["disk-full"]);
}

#[test]
fn both_versions_of_reflection_list_the_service() {
    let (site, _) = start();
    for version in ["v1", "v1alpha"] {
        let method = format!("grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
        let mut call = Grpc::connect(site.addresses().http).open(&method);
        call.send_bytes(b"\0\0\0\0\x02\x3a\0".to_vec());
        let listed = String::from_utf8_lossy(&call.receive_bytes().unwrap()).into_owned();
        assert!(
            listed.contains("courant.v1.BrokerService") && listed.contains("health"),
            "{listed}"
        );
    }
}

#[test]
fn http_1_gets_a_clear_error_but_can_publish_the_content_type() {
    let (site, client) = start();
    let mut http = site.http(ADMIN);
    http.headers += "Content-Type: application/grpc\r\n";
    http.call("POST /v1/queues/q/messages", "x").unwrap().is(200);
    assert_eq!(
        claim(&client, "q", 1)[0].properties.as_ref().unwrap().content_type,
        "application/grpc"
    );
    http.call("POST /courant.v1.BrokerService/Stats", "").unwrap();
    assert!(http.head.contains("grpc%20requires%20http/2"), "{}", http.head);
}
