//! Canceled jobs and the details of failures.

use std::time::Duration;

use courant_client::{Client, Destination, Handle, Job, MessageId, Options, Worker};
use courant_wire::binary::{DeliveryHead, reply};
use tokio::sync::{mpsc, watch};

use crate::node::{Node, Peer};

/// The number of a client's first subscription.
const SUB: u32 = 1;
const EXTEND: u8 = 4;
const SNOOZE: u8 = 5;

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), test).await.unwrap() });
}

async fn connect(fields: &str) -> (Worker, Peer) {
    let node = Node::new().await;
    let admit = async {
        let (mut peer, _) = node.accept().await;
        peer.ok_with(fields).await;
        peer
    };
    let (client, peer) = tokio::join!(Client::connect(Options::new(node.address())), admit);
    (client.unwrap().worker(&Destination::queue("jobs").unwrap()), peer)
}

/// Accepts the subscription, and delivers the jobs with the numbers 1 to `count`.
async fn deliver(peer: &mut Peer, count: u64) {
    peer.read().await;
    peer.ok().await;
    let mut out = Vec::new();
    let frame = reply::begin_deliver(&mut out, SUB);
    for seq in 1..=count {
        let handle = Handle { id: MessageId { shard: 0, seq }, lease: Some(seq) };
        reply::delivery(&mut out, &DeliveryHead { handle, attempt: 1, is_suspect: false }, b"job");
    }
    frame.end(&mut out);
    peer.write(&out).await;
}

async fn cancel(peer: &mut Peer, seq: u64) {
    let mut out = Vec::new();
    reply::canceled(&mut out, SUB, MessageId { shard: 0, seq });
    peer.write(&out).await;
}

/// Responds that a SETTLE had no effect, and returns its verdict and the number of its last job.
async fn settled(peer: &mut Peer) -> (u8, u64) {
    let body = peer.read_bytes().await;
    peer.ok().await;
    (body[0], u64::from_be_bytes(body[body.len() - 16..][..8].try_into().unwrap()))
}

#[test]
fn a_canceled_job_in_the_buffer_is_released_without_running() {
    run(async {
        let (worker, mut peer) = connect("features:worker").await;
        let (started, mut has_started) = mpsc::channel(3);
        tokio::spawn(worker.buffer(2).run(async move |job: Job| {
            started.send(job.id().unwrap().seq).await?;
            std::future::pending::<()>().await;
            Ok(())
        }));
        deliver(&mut peer, 3).await;
        assert_eq!(has_started.recv().await, Some(1));
        for seq in [2, 1] {
            cancel(&mut peer, seq).await;
            assert_eq!(settled(&mut peer).await, (SNOOZE, seq));
        }
        assert_eq!(has_started.recv().await, Some(3));
    });
}

#[test]
fn a_canceled_job_is_extended_until_its_handler_has_stopped() {
    run(async {
        let (worker, mut peer) = connect("features:worker").await;
        let (started, mut has_started) = mpsc::channel(1);
        // Dropping the sender ends the handler, also if the test fails.
        let (release, released) = watch::channel(());
        tokio::spawn(worker.lease(Duration::from_millis(300)).run(async move |job: Job| {
            started.try_send(job)?;
            tokio::task::block_in_place(|| {
                while released.has_changed().is_ok() {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
            Ok(())
        }));
        deliver(&mut peer, 1).await;
        let job = has_started.recv().await.unwrap();
        cancel(&mut peer, 1).await;
        while !job.is_cancelled() {
            assert_eq!(settled(&mut peer).await, (EXTEND, 1));
        }
        for _ in 0..3 {
            assert_eq!(settled(&mut peer).await, (EXTEND, 1));
        }
        drop(release);
        let mut response = (EXTEND, 1);
        while response == (EXTEND, 1) {
            response = settled(&mut peer).await;
        }
        assert_eq!(response, (SNOOZE, 1));
    });
}

#[test]
fn only_a_broker_with_the_feature_receives_details() {
    run(async {
        for (fields, has_details) in [("features:details", true), ("features:worker", false)] {
            let (worker, mut peer) = connect(fields).await;
            tokio::spawn(worker.run(async |_: Job| Err("no stock".into())));
            deliver(&mut peer, 1).await;
            let nack = peer.read().await;
            assert!(nack.contains("no stock"), "{nack}");
            assert_eq!(nack.contains("no stock\u{1e}{"), has_details, "{nack}");
        }
    });
}
