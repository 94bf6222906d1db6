//! Format 15: retries in pages, pages that omit entries, and forks that share their chunks.

use super::{policies, texts};
use crate::client::Client;
use courant::{Broker, Destination, Properties, Selector, Since, Subscribed, Verdict};

const COUNT: usize = 300;

/// Leaves one message in three in a retry, and one ready after a retry.
pub(super) async fn write(broker: &Broker) {
    let mut client = Client::new(broker);
    client.declare("retried").await;
    let to = client.session.destination(Destination::Queue("retried"));
    let bodies: Vec<_> = (0..COUNT).map(|number| number.to_string()).collect();
    let bodies: Vec<_> = bodies.iter().map(String::as_bytes).collect();
    policies::publish(&mut client, to, &Properties::default(), &bodies).await;
    client.subscribe(Subscribed::Queue("retried"), 1, 60_000).await;
    let all = client.take(COUNT).await;
    client.session.unsubscribe(1).unwrap();
    let verdicts = [Verdict::Ack, Verdict::Nack, Verdict::NackFor(50 * 365 * 86_400_000)];
    for (got, verdict) in all.iter().zip(verdicts.into_iter().cycle()) {
        let said = [(Selector::One(got.handle), verdict, "the database is down")];
        client.session.settle_with_reason(&said, &mut Vec::new());
    }
    client.sync_settles().await.unwrap();
    assert!(tokio::task::block_in_place(|| courant::testing::keep_up(broker)));
    for fork in ["retried-a", "retried-b"] {
        client.session.fork("retried", Since::Beginning, fork).await.unwrap();
    }
}

pub(super) async fn check(broker: &Broker) {
    let mut client = Client::new(broker);
    let counts = client.session.inspect("retried").unwrap();
    assert_eq!((counts.ready, counts.delayed), (100, 100));
    client.subscribe(Subscribed::Queue("retried"), 1, 60_000).await;
    let all = client.take(100).await;
    let expected: Vec<_> = (1..COUNT).step_by(3).map(|number| number.to_string()).collect();
    assert_eq!(texts(&all), expected);
    assert!(all.iter().all(|got| got.attempt == 2));
    let forked = super::taken(broker, "retried-b", 200).await;
    assert!(forked.iter().all(|got| got.attempt == 1));
}
