//! TLS modes, private CAs and client certificates.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;

use courant_e2e::server::Launch;
use courant_e2e::sql::{DbServer, Kind, Setup};
use courant_sql::ErrorKind;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tempfile::TempDir;

use super::connect;

/// The files `ca`, `other` (an unrelated CA), and `server` and `client` with their keys. The
/// server's certificate is for `localhost` only.
pub(super) struct Certificates(TempDir);

impl Certificates {
    pub(super) fn new() -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        let params = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params
        };
        let [issuer, _] = ["ca", "other"].map(|name| {
            let (mut params, key) = (params(name), KeyPair::generate().unwrap());
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            std::fs::write(this.path(name), params.self_signed(&key).unwrap().pem()).unwrap();
            std::fs::write(this.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
            Issuer::new(params, key)
        });
        for (file, name) in [("server", "localhost"), ("client", "client")] {
            let key = KeyPair::generate().unwrap();
            let certificate = params(name).signed_by(&key, &issuer).unwrap();
            std::fs::write(this.path(file), certificate.pem()).unwrap();
            std::fs::write(this.path(&format!("{file}.key")), key.serialize_pem()).unwrap();
        }
        this
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.0.path().display())
    }

    fn run(&self, line: &str) {
        let output = Command::new("sh").args(["-c", line]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// Connects with a CA file, and returns the message of a TLS error.
    fn verify(&self, server: &DbServer, host: &str, mode: &str, ca: &str) -> Result<(), String> {
        let url = server.database().unwrap().url().replace("127.0.0.1", host);
        let url = format!("{url}?sslmode={mode}&sslrootcert={}", self.path(ca));
        super::block_on(async { connect(&url).await.map(drop) }).map_err(|error| {
            assert_eq!(error.kind(), ErrorKind::Tls, "{error}");
            error.to_string()
        })
    }

    pub(super) fn setup(&self, kind: Kind) -> Setup {
        let settings: &[&str] = match kind {
            Kind::Sqlite | Kind::Turso => return Setup::new(kind),
            Kind::Postgres => &["ssl=on", "ssl_cert_file=server", "ssl_ca_file=ca"],
            Kind::Mariadb | Kind::Mysql => &["ssl_cert=server", "ssl_key=server.key", "ssl_ca=ca"],
        };
        let setup = settings.iter().fold(Setup::new(kind), |setup, setting| setup.set(setting));
        let files = ["ca", "server", "server.key"].into_iter();
        files.fold(setup, |setup, name| setup.file(name, std::fs::read(self.path(name)).unwrap()))
    }
}

pub(super) async fn check(server: &DbServer, certificates: &Certificates) {
    let database = server.database().unwrap();
    if server.kind() == Kind::Turso {
        return https(database.address, certificates).await;
    }
    let [ca, other, client] = ["ca", "other", "client"].map(|name| certificates.path(name));
    let by_address = database.url();
    let by_name = by_address.replace("127.0.0.1", "localhost");
    let is_encrypted = match server.kind() {
        Kind::Postgres => {
            "SELECT 1, coalesce(cipher, '') FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        }
        _ => "SHOW SESSION STATUS LIKE 'Ssl_cipher'",
    };
    for (url, expected) in [
        (by_address.clone(), Ok(true)),
        (format!("{by_address}?sslmode=disable"), Ok(false)),
        (format!("{by_address}?sslmode=require"), Ok(true)),
        (format!("{by_address}?sslmode=require&sslrootcert={other}"), Err(ErrorKind::Tls)),
        (format!("{by_address}?sslmode=verify-ca&sslrootcert={ca}"), Ok(true)),
        (format!("{by_address}?sslmode=verify-full&sslrootcert={ca}"), Err(ErrorKind::Tls)),
        (format!("{by_name}?ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}"), Ok(true)),
        (format!("{by_name}?sslmode=verify-full&sslrootcert={other}"), Err(ErrorKind::Tls)),
        (format!("{by_name}?sslmode=verify-full&sslrootcert={ca}.missing"), Err(ErrorKind::Tls)),
        (format!("{by_name}?sslmode=verify-full"), Err(ErrorKind::Tls)),
    ] {
        match connect(&url).await {
            Ok(mut connection) => {
                let cipher = connection.query_one(is_encrypted, &[]).await.unwrap();
                assert_eq!(Ok(!cipher.text(1).unwrap().is_empty()), expected, "{url}");
            }
            Err(error) => assert_eq!(Err(error.kind()), expected, "{url}: {error}"),
        }
    }
    let identified = format!("{by_name}?sslrootcert={ca}&sslcert={client}&sslkey={client}.key");
    if server.kind() == Kind::Postgres {
        let mut connection =
            connect(&format!("{identified}&channel_binding=require")).await.unwrap();
        let sql = "SELECT client_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        assert_eq!(connection.query_one(sql, &[]).await.unwrap().text(0), Ok("/CN=client"));
        let plaintext = format!("{by_name}?sslmode=disable&channel_binding=require");
        let error = connect(&plaintext).await.unwrap_err();
        assert!(error.to_string().contains("Enable TLS"), "{error}");
    } else {
        server.admin("mysql", &format!("ALTER USER {} REQUIRE X509", database.user)).unwrap();
        assert_eq!(connect(&by_name).await.unwrap_err().kind(), ErrorKind::Authentication);
        connect(&identified).await.unwrap();
    }
}

/// Creates the server's certificate as most guides do.
const SELF_SIGNED: &str = "openssl req -x509 -key server.key -subj /CN=localhost -out server";

#[test]
fn postgres_is_verified_with_its_self_signed_certificate() {
    let certificates = Certificates::new();
    certificates.run(SELF_SIGNED);
    let server = certificates.setup(Kind::Postgres).start().unwrap();
    certificates.verify(&server, "localhost", "verify-full", "server").unwrap();
    certificates.verify(&server, "127.0.0.1", "verify-ca", "server").unwrap();
    certificates.verify(&server, "127.0.0.1", "verify-full", "server").unwrap_err();
    certificates.verify(&server, "localhost", "verify-ca", "other").unwrap_err();
}

#[test]
fn the_fix_for_a_self_signed_mariadb_certificate_works() {
    let certificates = Certificates::new();
    let start_broker = || {
        let server = certificates.setup(Kind::Mariadb).start().unwrap();
        let (url, ca) = (server.database().unwrap().url(), certificates.path("server"));
        let url = format!("{url}?ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}");
        let launch = Launch::new(&certificates.0.path().join("unused")).unwrap();
        launch.arguments(&["--storage-url", &url]).start().map(drop)
    };
    certificates.run(SELF_SIGNED);
    let error = format!("{:#}", start_broker().unwrap_err());
    assert!(error.contains("subjectAltName=IP:127.0.0.1"), "{error}");
    let command = error.split('`').find(|it| it.starts_with("openssl")).unwrap();
    certificates.run(&command.replace("KEY_FILE", "server.key"));
    certificates.run("mv new-cert.pem server");
    start_broker().unwrap();
}

#[test]
fn mariadb_is_verified_with_a_self_signed_certificate_without_alternative_names() {
    let certificates = Certificates::new();
    certificates.run(&format!("{SELF_SIGNED} -addext basicConstraints=CA:FALSE"));
    let server = certificates.setup(Kind::Mariadb).start().unwrap();
    certificates.verify(&server, "127.0.0.1", "verify-ca", "server").unwrap();
    certificates.verify(&server, "127.0.0.1", "verify-full", "server").unwrap_err();
    certificates.verify(&server, "127.0.0.1", "verify-ca", "other").unwrap_err();
}

async fn https(tursodb: SocketAddr, certificates: &Certificates) {
    let [ca, other] = ["ca", "other"].map(|name| certificates.path(name));
    let port = tls_proxy(tursodb, &certificates.path("server"));
    let mut connection =
        connect(&format!("libsql://localhost:{port}?sslrootcert={ca}")).await.unwrap();
    assert_eq!(connection.query_one("SELECT 7", &[]).await.unwrap().int(0), Ok(7));
    let self_signed = tls_proxy(tursodb, &other);
    for (url, cause) in [
        (format!("https://localhost:{port}?sslrootcert={other}"), "not signed by a trusted CA"),
        (format!("https://127.0.0.1:{port}?sslrootcert={ca}"), "the URL's host"),
        (format!("https://localhost:{self_signed}?sslrootcert={ca}"), "is self-signed"),
        // A self-signed CA certificate is trusted if it is listed, so only its name is wrong.
        (format!("https://localhost:{self_signed}?sslrootcert={other}"), "the URL's host"),
    ] {
        let error = connect(&url).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Tls && error.to_string().contains(cause), "{error:?}");
    }
}

/// Adds TLS to `tursodb`, which serves one request per connection. Returns the port.
fn tls_proxy(tursodb: SocketAddr, certificate: &str) -> u16 {
    let chain = vec![CertificateDer::from_pem_file(certificate).unwrap()];
    let key = PrivateKeyDer::from_pem_file(format!("{certificate}.key")).unwrap();
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key);
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let forward = move |socket: TcpStream| -> std::io::Result<()> {
        let session = ServerConnection::new(Arc::clone(&config)).unwrap();
        let mut client = BufReader::new(StreamOwned::new(session, socket));
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") && client.read_line(&mut request)? > 0 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = length.map_or(0, |length| length.parse().unwrap());
        client.by_ref().take(length).read_to_string(&mut request)?;
        let mut server = TcpStream::connect(tursodb)?;
        server.write_all(request.as_bytes())?;
        std::io::copy(&mut server, client.get_mut())?;
        client.get_mut().flush()
    };
    std::thread::spawn(move || listener.incoming().flatten().map(forward).for_each(drop));
    port
}
