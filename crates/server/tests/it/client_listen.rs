//! The Rust client's `listen`, whose connection the broker opens.

use std::io::Read;
use std::time::Duration;

use courant_client::admin::{Answer, Request};
use courant_client::{
    Client, Listen, ListenError, Login, Options, QueueSettings, RequestError, Subscribe, Tls,
};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site};

const DEADLINE: Duration = Duration::from_secs(30);
const ALLOW: &str = "push.allow = ['127.0.0.1']\n";

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { tokio::time::timeout(DEADLINE, test).await.unwrap() });
}

fn options(address: String) -> Options {
    let login = Login::Password { user: ADMIN.to_owned(), password: PASSWORD.to_owned() };
    Options::new(address).login(login)
}

fn listen() -> Listen {
    Listen::new("worker", "127.0.0.1:0")
}

#[test]
fn a_listening_client_continues_when_a_restarted_broker_dials_again() {
    let mut site = Site::start(ALLOW);
    run(async {
        let client = Client::listen(options(site.address().to_string()), listen()).await.unwrap();
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        let mut subscription = client.subscribe(Subscribe::new(jobs.clone())).await.unwrap();
        client.publish(&jobs, "unacked").await.unwrap();
        assert_eq!(subscription.next().await.unwrap().payload(), "unacked");

        // The broker comes back on another port, which the client does not know.
        site.kill();
        client.publish(&jobs, "later").await.unwrap();
        assert_eq!(subscription.next().await.unwrap().payload(), "unacked");
        assert_eq!(subscription.next().await.unwrap().payload(), "later");
        assert!(client.close().await);
    });
}

#[test]
fn with_tls_the_client_sends_no_credentials_before_it_has_verified_the_broker() {
    let directory = tempfile::tempdir().unwrap();
    let pem = directory.path().join("tls.pem");
    let key = rcgen::KeyPair::generate().unwrap();
    let names = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    std::fs::write(&pem, names.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
    let tls = format!("tls.certificate = '{0}'\ntls.key = '{0}'\n", pem.display());
    let mut site = Site::start(&format!("{ALLOW}{tls}"));
    run(async {
        let options = options(format!("localhost:{}", site.address().port()));
        let client = Client::listen(options.tls(Tls { ca: Some(pem) }), listen()).await.unwrap();
        let shown = client.admin(Request::ShowPush { name: "worker".to_owned() }).await.unwrap();
        let Answer::Push(push) = shown else { panic!("{shown:?}") };

        site.terminate(DEADLINE);
        let mut other = std::net::TcpStream::connect(&push.url["tcp://".len()..]).unwrap();
        other.set_read_timeout(Some(DEADLINE)).unwrap();
        let mut first = [0];
        other.read_exact(&mut first).unwrap();
        assert_eq!(first, [0x16], "a TLS handshake record");

        // The silent connection stays open, and does not keep the broker out.
        site.start_again();
        client.ping().await.unwrap();
    });
}

#[test]
fn an_address_that_is_not_allowed_and_a_paused_subscription_are_reported() {
    let (strict, open) = (Site::start(""), Site::start(ALLOW));
    run(async {
        let error = Client::listen(options(strict.address().to_string()), listen()).await;
        let error = error.unwrap_err();
        assert!(matches!(error, ListenError::Register(RequestError::Refused(_))), "{error}");
        assert!(error.to_string().contains("target-not-allowed"), "{error}");

        let options = options(open.address().to_string());
        let first = Client::listen(options.clone(), listen()).await.unwrap();
        let mut pause = courant_client::admin::NewPush::new("worker");
        pause.paused = Some(true);
        let operator = Client::connect(options.clone()).await.unwrap();
        operator.admin(Request::SetPush(Box::new(pause))).await.unwrap();
        let error = Client::listen(options, listen().timeout(Duration::from_millis(100))).await;
        let error = error.unwrap_err().to_string();
        assert!(error.contains("paused"), "{error}");
        drop(first);
    });
}
