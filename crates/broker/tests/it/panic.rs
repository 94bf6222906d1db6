//! A panic under the shard's lock stops the broker, and loses no confirmed message.

use courant::{
    Broker, Destination, Options, QueueOptions, Refusal, Settling, SubscribeOptions, Subscribed,
    testing,
};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_under_the_lock_stops_the_broker() {
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::open(directory.path(), Options::default()).await.unwrap();
    let mut session = broker.session("test").unwrap();
    let transient = QueueOptions { durable: false, ..QueueOptions::default() };
    session.declare_queue("durable", QueueOptions::default()).await.unwrap();
    session.declare_queue("transient", transient).await.unwrap();
    session.publish(Destination::Queue("durable"), b"confirmed").await.unwrap();
    let idle = session.subscribe(Subscribed::Queue("transient"), SubscribeOptions::default()).await;

    let same = broker.clone();
    assert!(std::thread::spawn(move || testing::panic_under_lock(&same)).join().is_err());

    tokio::time::timeout(Duration::from_secs(30), broker.failed()).await.unwrap();
    let stopped = Some(Refusal::LogPoisoned);
    assert_eq!(session.next(idle.unwrap()).await.err(), stopped);
    for queue in ["durable", "transient"] {
        assert_eq!(session.publish(Destination::Queue(queue), b"late").await.err(), stopped);
    }
    assert_eq!(session.session().claim("durable", Settling::Manual, None).await.err(), stopped);
    assert_eq!(broker.session("another").err(), stopped);
    assert!(!testing::keep_up(&broker), "a snapshot was written");
    drop(session);
    assert!(broker.close().await.unwrap_err().to_string().contains("panicked"));

    let broker = Broker::open(directory.path(), Options::default()).await.unwrap();
    assert!(!broker.opened().log.as_ref().unwrap().clean);
    assert_eq!(broker.opened().ready, 1);
}
