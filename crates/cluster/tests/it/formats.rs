//! The directory of a member opens in every later release.
//!
//! `raft-1` is the only member of a cluster. It was killed after it had confirmed the messages 1 to
//! 300 in the queue `q`, and its write-ahead log lacks the last of them. Never change a fixture.

use courant::cluster::{Boxed, Frontend, Origin, Tunnel};
use courant::{Broker, OpenError, Options, SubscribeOptions, Subscribed};
use courant_cluster::{ClusterError, ClusterOptions, Node, Secret, describe, is_member, recover};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::timeout;

const ADDRESS: &str = "node1.example:7533";
const PATIENCE: Duration = Duration::from_secs(30);

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

fn fixture() -> TempDir {
    let data = TempDir::new().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/raft-1"), data.path());
    data
}

async fn assert_whole(broker: &Broker) {
    let mut session = broker.session("test").unwrap();
    let subscribed = session.subscribe(Subscribed::Queue("q"), SubscribeOptions::default());
    let subscription = subscribed.await.unwrap();
    for number in 1..=300 {
        let message = timeout(PATIENCE, session.next(subscription)).await.unwrap().unwrap();
        assert_eq!(message.payload, number.to_string().as_bytes());
        session.ack(&message).unwrap();
    }
}

/// Passes the broker of each term to the test.
struct Terms(mpsc::Sender<Broker>);

impl Frontend for Terms {
    fn start(&self, broker: Broker) -> Boxed<'_, ()> {
        drop(self.0.try_send(broker));
        Box::pin(async {})
    }

    fn stop(&self) {}

    fn accept(&self, _: Origin) -> Option<Tunnel> {
        None
    }
}

async fn start(data: &Path) -> Result<Node, ClusterError> {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, Secret::generate().unwrap()).unwrap();
    let (secret, listen) = (Secret::read(secret.path()).unwrap(), "127.0.0.1:0".parse().ok());
    let options = ClusterOptions::new(ADDRESS, listen, &[ADDRESS.to_owned()], secret).unwrap();
    Node::start(options, data, Options::default()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_resumes_with_all_confirmed_messages() {
    let (data, (sender, mut terms)) = (fixture(), mpsc::channel(8));
    let mut node = start(data.path()).await.unwrap();
    node.serve(Arc::new(Terms(sender)));
    assert_whole(&timeout(PATIENCE, terms.recv()).await.unwrap().unwrap()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_becomes_standalone_only_through_recovery() {
    let data = fixture();
    let refused = Broker::open(data.path(), Options::default()).await;
    assert!(matches!(refused, Err(OpenError::ClusterMember)));
    let described = describe(data.path()).unwrap();
    assert!(described.address == ADDRESS && described.entries > 0, "{described:?}");

    assert_eq!(tokio::task::block_in_place(|| recover(data.path())).unwrap(), described);
    assert!(!is_member(data.path()));
    let broker = Broker::open(data.path(), Options::default()).await.unwrap();
    assert_whole(&broker).await;
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_raft_format_is_rejected() {
    let data = fixture();
    fs::write(data.path().join("raft/member.json"), r#"{"format": 2}"#).unwrap();
    assert!(matches!(start(data.path()).await, Err(ClusterError::Newer(2))));
}
