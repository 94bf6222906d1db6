//! The directory of a member opens in every later release.
//!
//! `raft-1` is the only member of a cluster. It was killed after it had confirmed the messages 1 to
//! 300 in the queue `q`, and its write-ahead log lacks the last of them.
//!
//! `raft-2` is the only node of a cluster with two shards. It was killed after it had confirmed the
//! same messages in `q` on shard 1 and in `v` on shard 0. Never change a fixture.

use courant::cluster::{Boxed, Frontend, Origin, Tunnel};
use courant::{Broker, OpenError, Options, SubscribeOptions, Subscribed};
use courant_cluster::{
    ClusterError, ClusterOptions, Node, Secret, describe, is_member, recover, shard_directory,
};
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

fn fixture(name: &str) -> TempDir {
    let data = TempDir::new().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name), data.path());
    data
}

async fn assert_whole(broker: &Broker, queue: &str) {
    let mut session = broker.session("test").unwrap();
    let subscribed = session.subscribe(Subscribed::Queue(queue), SubscribeOptions::default());
    let subscription = subscribed.await.unwrap();
    for number in 1..=300 {
        let message = timeout(PATIENCE, session.next(subscription)).await.unwrap().unwrap();
        assert_eq!(message.payload, number.to_string().as_bytes());
        session.ack(&message).unwrap();
    }
}

/// Passes the broker of each term of one shard to the test.
struct Terms(u16, mpsc::Sender<Broker>);

impl Frontend for Terms {
    fn start(&self, shard: u16, broker: Broker) -> Boxed<'_, ()> {
        if shard == self.0 {
            drop(self.1.try_send(broker));
        }
        Box::pin(async {})
    }

    fn stop(&self, _: u16) {}

    fn accept(&self, _: u16, _: Origin) -> Option<Tunnel> {
        None
    }
}

async fn start(data: &Path, shards: u16) -> Result<Node, ClusterError> {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, Secret::generate().unwrap()).unwrap();
    let (secret, listen) = (Secret::read(secret.path()).unwrap(), "127.0.0.1:0".parse().ok());
    let options = ClusterOptions::new(ADDRESS, listen, &[ADDRESS.to_owned()], secret).unwrap();
    Node::start(options.with_shards(shards, 3).unwrap(), data, Options::default()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_resumes_with_all_confirmed_messages() {
    let (data, (sender, mut terms)) = (fixture("raft-1"), mpsc::channel(8));
    let mut node = start(data.path(), 1).await.unwrap();
    node.serve(Arc::new(Terms(0, sender)));
    assert_whole(&timeout(PATIENCE, terms.recv()).await.unwrap().unwrap(), "q").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_becomes_standalone_only_through_recovery() {
    let data = fixture("raft-1");
    let refused = Broker::open(data.path(), Options::default()).await;
    assert!(matches!(refused, Err(OpenError::ClusterMember)));
    let described = describe(data.path()).unwrap();
    assert!(described.address == ADDRESS && described.entries > 0, "{described:?}");

    assert_eq!(tokio::task::block_in_place(|| recover(data.path())).unwrap(), described);
    assert!(!is_member(data.path()));
    let broker = Broker::open(data.path(), Options::default()).await.unwrap();
    assert_whole(&broker, "q").await;
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_raft_format_is_rejected() {
    let data = fixture("raft-1");
    fs::write(data.path().join("raft/member.json"), r#"{"format": 3}"#).unwrap();
    assert!(matches!(start(data.path(), 1).await, Err(ClusterError::Newer(3))));
}

/// Starts the node of `raft-2`, and checks its messages.
async fn assert_resumes(data: &Path) {
    let (sender, mut terms) = mpsc::channel(8);
    let mut node = start(data, 2).await.unwrap();
    node.serve(Arc::new(Terms(1, sender)));
    let broker = timeout(PATIENCE, terms.recv()).await.unwrap().unwrap();
    assert_whole(&broker, "q").await;
    assert_whole(&broker, "v").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_configuration_cannot_add_shards() {
    let (single, sharded) = (fixture("raft-1"), fixture("raft-2"));
    for (data, shards) in [(&single, 2), (&sharded, 3)] {
        let started = start(data.path(), shards).await;
        assert!(matches!(started, Err(ClusterError::LayoutChanged { key: "cluster.shards", .. })));
    }
    assert_resumes(sharded.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_shards_found_a_cluster_only_together() {
    let (data, aside) = (fixture("raft-2"), TempDir::new().unwrap());
    let recover = |path: &Path| tokio::task::block_in_place(|| recover(path));
    let (second, aside) = (shard_directory(data.path(), 1), aside.path().join("1"));
    assert!(recover(&second).is_err_and(|error| error.to_string().contains("only one shard")));
    fs::rename(&second, &aside).unwrap();
    assert!(matches!(recover(data.path()), Err(ClusterError::MissingShard(it)) if it == second));
    assert!(is_member(data.path()));

    fs::rename(&aside, &second).unwrap();
    recover(data.path()).unwrap();
    assert!(!is_member(data.path()) && !is_member(&second));
    fs::rename(&second, &aside).unwrap();
    assert!(matches!(start(data.path(), 2).await, Err(ClusterError::MissingShard(_))));
    assert!(matches!(start(data.path(), 1).await, Err(ClusterError::LayoutChanged { .. })));
    fs::rename(&aside, &second).unwrap();
    assert_resumes(data.path()).await;
}
