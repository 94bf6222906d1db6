//! Clients that are known by their certificates, over the doors of the real binary. The clients are
//! in Python, whose TLS is another one.

use courant_e2e::broker::until;
use courant_e2e::cli::{self, Running};
use courant_e2e::server::{Launch, Server};
use rcgen::string::Ia5String;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;

const PEOPLE: &str = "\
[[users]]
name = \"ann\"
roles = [\"all\"]
[[users]]
name = \"device-7.example\"
roles = [\"all\"]
[[roles]]
name = \"all\"
publish = [\"#\"]
consume = [\"#\"]
";

/// A folder with an authority, a configuration, and certificates that it and others signed.
struct Ground(tempfile::TempDir);

impl Ground {
    fn new(options: &str) -> Self {
        let ground = Self(tempfile::tempdir().unwrap());
        let names = vec!["localhost".to_owned()];
        let own = rcgen::generate_simple_self_signed(names).unwrap();
        ground.put("cert.pem", &own.cert.pem());
        ground.put("key.pem", &own.signing_key.serialize_pem());
        let (ours, pem) = authority();
        ground.put("clients.pem", &pem);
        let (theirs, _) = authority();
        let dns = SanType::DnsName(Ia5String::try_from("device-7.example").unwrap());
        ground.client("ann", (Some("ann"), None), &ours);
        ground.client("device", (None, Some(dns)), &ours);
        ground.client("eve", (Some("eve"), None), &ours);
        ground.client("forged", (Some("ann"), None), &theirs);
        ground.configure(options, PEOPLE);
        ground
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn put(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn client(
        &self,
        file: &str,
        (common, other): (Option<&str>, Option<SanType>),
        issuer: &Issuer<'_, KeyPair>,
    ) {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        if let Some(common) = common {
            params.distinguished_name.push(DnType::CommonName, common);
        }
        params.subject_alt_names.extend(other);
        let key = KeyPair::generate().unwrap();
        let made = params.signed_by(&key, issuer).unwrap();
        self.put(&format!("{file}.pem"), &format!("{}{}", made.pem(), key.serialize_pem()));
    }

    fn configure(&self, options: &str, people: &str) {
        let folder = self.0.path().display();
        let text = format!(
            "[tls]\ncertificate = \"{folder}/cert.pem\"\nkey = \"{folder}/key.pem\"\n\
             client_authorities = \"{folder}/clients.pem\"\n{options}\n{people}"
        );
        self.put("courant.toml", &text);
    }

    fn start(&self) -> Server {
        let launch = Launch::new(&self.path("data")).unwrap().mqtt().amqp();
        let file = self.path("courant.toml");
        launch.arguments(&["--config", file.to_str().unwrap()]).start().unwrap()
    }

    /// What a door answers to the first thing that a client says, who shows that certificate.
    fn ask(&self, port: u16, certificate: &str, says: &str) -> String {
        let certificate = if certificate.is_empty() {
            String::new()
        } else {
            self.path(&format!("{certificate}.pem")).to_str().unwrap().to_owned()
        };
        let mut command = Command::new("python3");
        command.args(["-c", CLIENT, &port.to_string(), &certificate, says]);
        command.arg(Path::new(&self.path("cert.pem")));
        let ended = cli::start_command(command).and_then(Running::end).unwrap();
        ended.success().unwrap().trim_end().to_owned()
    }
}

fn authority() -> (Issuer<'static, KeyPair>, String) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "authority");
    let key = KeyPair::generate().unwrap();
    let made = params.self_signed(&key).unwrap();
    (Issuer::new(params, key), made.pem())
}

/// Sends bytes in hexadecimal, and prints what comes as text: what cannot be read is a dot.
const CLIENT: &str = "\
import socket, ssl, sys
port, certificate, says, ca = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)
if certificate:
    context.load_cert_chain(certificate)
try:
    plain = socket.create_connection(('127.0.0.1', int(port)), 20)
    with context.wrap_socket(plain, server_hostname='localhost') as s:
        s.sendall(bytes.fromhex(says))
        said = s.recv(4096)
    print(''.join(chr(b) if 32 <= b < 127 else '.' for b in said), said[:4].hex())
except (ssl.SSLError, ConnectionError) as error:
    print('no TLS')
";

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

/// A CONNECT of version 5 with that user and no password.
fn mqtt(user: &str) -> String {
    use courant_e2e::mqtt::{packet, text};
    let flags = if user.is_empty() { 2 } else { 0x82 };
    let user = if user.is_empty() { Vec::new() } else { text(user) };
    hex(&packet(0x10, &[&text("MQTT"), &[5, flags, 0, 30, 0], &text("c"), &user]))
}

#[test]
fn a_certificate_says_who_somebody_is() {
    let ground = Ground::new("");
    let server = ground.start();
    let native = server.address().unwrap().port();
    let amqp = server.amqp_address().unwrap().port();
    let door = server.mqtt_address().unwrap().port();
    // CONNACK: its length, whether a session goes on, and the reason.
    let code = |certificate: &str, user: &str| {
        let said = ground.ask(door, certificate, &mqtt(user));
        said.rsplit(' ').next().unwrap()[6..].to_owned()
    };
    assert_eq!(code("ann", ""), "00");
    assert_eq!(code("ann", "ann"), "00");
    assert_eq!(code("device", ""), "00");
    for (certificate, user) in
        [("ann", "device-7.example"), ("eve", ""), ("eve", "ann"), ("", "ann")]
    {
        assert_eq!(code(certificate, user), "86", "{certificate} as {user}");
    }
    assert!(ground.ask(door, "eve", &mqtt("")).contains("invalid user name, password, token"));
    assert_eq!(ground.ask(door, "forged", &mqtt("")), "no TLS");
    let connect = |certificate| ground.ask(native, certificate, &hex(b"CONNECT\n"));
    assert!(connect("ann").starts_with("OK"));
    assert!(connect("eve").starts_with("ERR 301 bad-credentials "));
    assert!(connect("").starts_with("ERR 303 credentials-required "));
    let start = |certificate| ground.ask(amqp, certificate, &hex(b"AMQP\0\0\x09\x01"));
    assert!(start("ann").contains("PLAIN AMQPLAIN EXTERNAL"));
    assert!(!start("").contains("EXTERNAL"));
    // Who is taken out of the list is not let in any more.
    ground.configure("", &PEOPLE.replace("\"ann\"", "\"bob\""));
    server.signal(Signal::HUP).unwrap();
    until("the users are read again", || server.stderr().contains("configuration: reloaded"));
    assert!(connect("ann").starts_with("ERR 301 bad-credentials "));
}

#[test]
fn a_certificate_can_be_required() {
    let ground = Ground::new("client_certificate_required = true");
    let server = ground.start();
    let door = server.mqtt_address().unwrap().port();
    assert_eq!(ground.ask(door, "", &mqtt("")), "no TLS");
    assert!(ground.ask(door, "ann", &mqtt("")).ends_with("00"));
}
