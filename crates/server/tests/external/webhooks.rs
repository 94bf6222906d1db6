//! Webhooks against Python's HTTP server and the `standardwebhooks` package, over HTTP and HTTPS.

use courant_e2e::binary;
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::cli::{self, Running};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

struct Receiver {
    process: Running,
    address: String,
    directory: tempfile::TempDir,
}

impl Receiver {
    fn start(certificate: Option<&Path>) -> Self {
        let (root, directory) = (binary::workspace(), tempfile::tempdir().unwrap());
        let mut command = Command::new("python3");
        command.arg(root.join("crates/server/tests/external/webhook_receiver.py"));
        command.arg(directory.path().join("secrets"));
        command.args(certificate.map(|file| format!("--certificate={}", file.display())));
        command.env("PYTHONPATH", root.join("target/webhooks-python"));
        let process = cli::start_command(command).unwrap();
        let port = process.line().unwrap().expect("run `cargo xtask external tests` to install");
        Self { process, address: format!("127.0.0.1:{}", port.trim()), directory }
    }

    /// Creates the queue and the subscription `q`, and returns the secret.
    fn subscribe(&self, site: &Site, scheme: &str) -> Value {
        site.declare("DECLARE queue:q max_attempts:1");
        let push = json!({"from": "queue:q", "url": format!("{scheme}://{}/", self.address)});
        let secret = &site.http(ADMIN).call("PUT /v1/pushes/q", push.to_string()).unwrap().is(201);
        self.trust(&[&secret["secret"]]);
        secret["secret"].clone()
    }

    fn trust(&self, secrets: &[&Value]) {
        let secrets: Vec<_> = secrets.iter().map(|it| it.as_str().unwrap()).collect();
        std::fs::write(self.directory.path().join("secrets"), secrets.join("\n")).unwrap();
    }

    /// Publishes a message, and checks which of the trusted secrets verify its request.
    #[track_caller]
    fn expect(&self, site: &Site, body: &[u8], verified: &[bool]) {
        site.text(ADMIN).publish("queue:q", body).unwrap();
        let line: Value = self.process.line().unwrap().unwrap().parse().unwrap();
        assert_eq!(line, json!({"bytes": body.len(), "verified": verified, "forged": false}));
    }

    fn next_verified(&self) -> Value {
        self.process.line().unwrap().unwrap().parse::<Value>().unwrap()["verified"].clone()
    }
}

#[test]
fn the_reference_library_verifies_requests_before_and_after_rotations() {
    let receiver = Receiver::start(None);
    let site = Site::start(&format!("push.allow = ['{}']", receiver.address));
    let first = receiver.subscribe(&site, "http");
    for body in [&b"{\"a\": 1}"[..], b"", b"\xff\x00.\r\n", &vec![7; 3 << 20]] {
        receiver.expect(&site, body, &[true]);
    }
    site.http(ADMIN).call("POST /v1/pushes/q/test", "").unwrap().is(200);
    assert_eq!(receiver.next_verified(), json!([true]));

    let mut secrets = vec![first];
    for expected in [json!([true, true]), json!([false, true, true])] {
        let rotated = site.http(ADMIN).call("POST /v1/pushes/q/rotate", "").unwrap().is(200);
        secrets.push(rotated["secret"].clone());
        receiver.trust(&secrets.iter().collect::<Vec<_>>());
        until("the latest two secrets sign", || {
            site.text(ADMIN).publish("queue:q", b"rotated").unwrap();
            let verified = receiver.next_verified();
            assert_eq!(verified[secrets.len() - 2], true, "a receiver that has not switched");
            verified == expected
        });
    }
}

/// Writes `ca.pem`, and `server.pem` with a key and a certificate that the CA signed for `host`.
fn issue(directory: &Path, host: &str) {
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "Test CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(directory.join("ca.pem"), ca.self_signed(&ca_key).unwrap().pem()).unwrap();
    let server = CertificateParams::new([host.to_owned()]).unwrap();
    let server = server.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap();
    std::fs::write(directory.join("server.pem"), server.pem() + &key.serialize_pem()).unwrap();
}

#[test]
fn https_needs_a_certificate_for_the_host_from_a_trusted_ca() {
    for (host, trust, problem) in [
        ("127.0.0.1", "push.ca_file", None),
        ("127.0.0.1", "system", None),
        ("127.0.0.1", "nothing", Some("push.ca_file")),
        ("other.example", "push.ca_file", Some("is not valid for this host")),
    ] {
        let directory = tempfile::tempdir().unwrap();
        issue(directory.path(), host);
        let receiver = Receiver::start(Some(&directory.path().join("server.pem")));
        let ca = directory.path().join("ca.pem").display().to_string();
        let ca_file =
            if trust == "push.ca_file" { format!("{trust} = '{ca}'") } else { String::new() };
        let configuration = format!("push.allow = ['{}']\n{ca_file}", receiver.address);
        let site = Site::launched(&configuration, |launch| {
            if trust == "system" { launch.with("SSL_CERT_FILE", &ca) } else { launch }
        });
        receiver.subscribe(&site, "https");
        let Some(problem) = problem else {
            receiver.expect(&site, b"small", &[true]);
            receiver.expect(&site, &vec![7; 3 << 20], &[true]);
            continue;
        };
        site.text(ADMIN).publish("queue:q", b"kept").unwrap();
        let show = || site.http(ADMIN).call("GET /v1/pushes/q", "").unwrap().is(200);
        until("the broker tries again", || show()["counts"]["unreachable"].as_u64() >= Some(2));
        let push = show();
        assert!(push["problem"].as_str().unwrap().contains(problem), "{push}");
        assert_eq!(
            (&push["counts"]["delivered"], &push["counts"]["failed"]),
            (&json!(0), &json!(0))
        );
    }
}
