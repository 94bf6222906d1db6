//! The broker loads ordinary certificates and reloads them by itself.
//!
//! OpenSSL made the files `tests/fixtures/tls-*.pem`, which are valid for 100 years.

use std::os::unix::fs::symlink;
use std::path::Path;

use courant_e2e::broker::{Broker, until};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};

/// Returns a self-signed certificate for `localhost`, followed by its key.
fn self_signed(change: impl FnOnce(&mut CertificateParams)) -> String {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "localhost");
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

fn start(certificate: &Path, more: &[&str]) -> Broker {
    let file = certificate.to_str().unwrap();
    let flags = ["--tls-certificate", file, "--tls-key", file];
    Broker::launched(|launch| launch.http().arguments(&flags).arguments(more))
}

/// Returns true if curl completes a request while it trusts only `ca`.
fn curl_connects(broker: &Broker, ca: &Path, flags: &str) -> bool {
    let (port, ca) = (broker.server().http_address().unwrap().port(), ca.display());
    let line = format!("curl -fsS --cacert {ca} {flags} https://localhost:{port}/livez");
    broker.shell(&line).code() == Some(0)
}

#[test]
#[ignore = "needs curl"]
fn version_1_certificates_and_rsa_pss_keys_are_served() {
    for name in ["tls-version-1.pem", "tls-rsa-pss.pem", "tls-rsa-pss-sha384.pem"] {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
        let file = fixtures.join(name);
        let broker = start(&file, &[]);
        assert!(curl_connects(&broker, &file, ""), "{name}");

        std::fs::write(broker.folder().join("other.pem"), self_signed(|_| ())).unwrap();
        let config = format!("tls.certificate = '{}'\ntls.key = 'other.pem'", file.display());
        std::fs::write(broker.folder().join("c.toml"), config).unwrap();
        let ended = broker.shell("courant config check c.toml");
        assert!(ended.stderr.contains("does not match the certificate"), "{name}: {ended:?}");
    }
}

/// Kubernetes mounts `tls.pem -> ..data/tls.pem`, and replaces the link `..data`.
#[test]
#[ignore = "needs curl"]
fn a_swapped_link_is_noticed_and_a_bad_file_is_not_used() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let publish = |version: &str, pem: &str| {
        std::fs::create_dir(path(version)).unwrap();
        std::fs::write(path(version).join("tls.pem"), pem).unwrap();
        symlink(version, path("next")).unwrap();
        std::fs::rename(path("next"), path("..data")).unwrap();
    };
    publish("old", &self_signed(|_| ()));
    symlink("..data/tls.pem", path("tls.pem")).unwrap();
    let broker = start(&path("tls.pem"), &[]);
    let errors = || broker.server().stderr().matches("cannot load the changed TLS files").count();

    publish("bad", "truncated");
    until("the bad file is logged", || errors() > 0);
    assert!(curl_connects(&broker, &path("old/tls.pem"), ""));

    publish("new", &self_signed(|_| ()));
    until("the new certificate is served", || curl_connects(&broker, &path("new/tls.pem"), ""));
    assert_eq!(errors(), 1);
}

#[test]
#[ignore = "needs curl"]
fn a_changed_client_ca_file_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let [own, clients, client] = ["own.pem", "clients.pem", "client.pem"].map(|name| {
        let path = directory.path().join(name);
        std::fs::write(&path, self_signed(|_| ())).unwrap();
        path
    });
    let flags = ["--tls-client-certificate-required", "--tls-client-authorities"];
    let broker = start(&own, &[flags[0], flags[1], clients.to_str().unwrap()]);
    let connects = || curl_connects(&broker, &own, &format!("--cert {}", client.display()));
    assert!(!connects());
    std::fs::copy(&client, &clients).unwrap();
    until("the client is accepted", connects);
}

#[test]
fn relative_paths_start_at_the_configuration_file() {
    let broker = Broker::start();
    std::fs::create_dir(broker.folder().join("etc")).unwrap();
    std::fs::write(
        broker.folder().join("etc/c.toml"),
        "[tls]\ncertificate = 'a.pem'\nkey = 'a.pem'",
    )
    .unwrap();
    // The working directory is only a fallback.
    std::fs::write(broker.folder().join("a.pem"), self_signed(|_| ())).unwrap();
    broker.shell("courant config check etc/c.toml").success().unwrap();
    let line = "mv a.pem etc && echo other > a.pem && courant config check etc/c.toml";
    broker.shell(line).success().unwrap();
}

#[test]
fn the_cli_accepts_a_self_signed_ca_certificate_as_curl_does() {
    let connects = |served: &str, trusted: &str| {
        let [own, ca] = [served, trusted].map(|pem| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, pem).unwrap();
            file
        });
        let broker = start(own.path(), &[]);
        let (port, ca) = (broker.address().port(), ca.path().display());
        broker.run(&format!("ls queues --addr localhost:{port} --ca {ca}")).code() == Some(0)
    };
    let ca = |change: fn(&mut CertificateParams)| {
        self_signed(|params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            change(params);
        })
    };
    for (case, pem, is_accepted) in [
        ("alternative name", ca(|_| ()), true),
        ("common name", ca(|it| it.subject_alt_names.clear()), true),
        ("expired", ca(|it| it.not_after = date_time_ymd(2000, 1, 1)), false),
        ("not yet valid", ca(|it| it.not_before = date_time_ymd(3000, 1, 1)), false),
        (
            "other alternative name",
            ca(|it| it.subject_alt_names = vec![rcgen::SanType::DnsName("b".try_into().unwrap())]),
            false,
        ),
    ] {
        assert_eq!(connects(&pem, &pem), is_accepted, "{case}");
    }
    assert!(!connects(&ca(|_| ()), &ca(|_| ())), "another certificate");
}

#[test]
fn the_cli_explains_why_a_handshake_failed() {
    let directory = tempfile::tempdir().unwrap();
    let (served, trusted) = (directory.path().join("tls.pem"), directory.path().join("ca.pem"));
    let other_name = |it: &mut CertificateParams| {
        it.subject_alt_names = vec![rcgen::SanType::DnsName("b".try_into().unwrap())];
    };
    let expired = |it: &mut CertificateParams| it.not_after = date_time_ymd(2000, 1, 1);
    let is_ca = |it: &mut CertificateParams| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(&trusted, self_signed(|_| ())).unwrap();
    for (pem, ca, cause) in [
        (self_signed(other_name), &served, "is for another host name"),
        (self_signed(expired), &served, "has expired"),
        (self_signed(|_| ()), &trusted, "is not signed by a trusted CA"),
        (self_signed(is_ca), &trusted, "is self-signed or a CA certificate"),
    ] {
        std::fs::write(&served, pem).unwrap();
        let broker = start(&served, &[]);
        let (port, ca) = (broker.server().address().unwrap().port(), ca.display());
        let ended = broker.shell(&format!("courant stats --addr localhost:{port} --ca {ca}"));
        assert!(ended.stderr.contains(&format!("certificate {cause}\n")), "{ended:?}");
    }
}

#[test]
#[ignore = "needs curl"]
fn the_expiry_of_the_certificate_is_a_metric() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tls.pem");
    std::fs::write(&file, self_signed(|it| it.not_after = date_time_ymd(2100, 1, 1))).unwrap();
    let broker = start(&file, &[]);
    let (port, ca) = (broker.server().http_address().unwrap().port(), file.display());
    let ended = broker.shell(&format!("curl -fsS --cacert {ca} https://localhost:{port}/metrics"));
    let expected = "courant_tls_certificate_expiry_timestamp_seconds 4102444800";
    assert!(ended.stdout.contains(expected), "{ended:?}");
}
