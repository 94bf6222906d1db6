//! The part of a fixture that is about what queues remember: deduplication keys, kept messages,
//! forks and schedules; written before a snapshot (`early`) and behind the last one (`late`).

use super::policies::publish;
use crate::client::{Client, texts};
use courant::{
    Broker, Destination, Missed, Properties, QueuePolicies, ScheduleChange, Since, Subscribed,
};

/// Kinds of records that these are.
pub(crate) const KINDS: [&str; 6] =
    ["forked", "rewound", "key-used", "schedule-set", "schedule-ended", "schedule-ran"];

/// So many keys fill a page.
const KEYS: usize = 1_100;
/// Longer than any run of this test is away.
const RETAIN_MS: u64 = 1 << 40;

async fn ack_all(client: &mut Client, queue: &str, count: usize) {
    client.subscribe(Subscribed::Queue(queue), 9, 60_000).await;
    for got in client.take(count).await {
        client.ack(&got);
    }
    client.sync_settles().await.unwrap();
    client.session.unsubscribe(9).unwrap();
}

/// Writes all of it.
pub(crate) async fn write(broker: &Broker, when: &str) {
    let mut client = Client::new(broker);
    let (kept, copy) = (format!("{when} kept"), format!("{when} copy"));
    let mut policies = QueuePolicies::default();
    policies.retain_ms = Some(RETAIN_MS);
    client.session.declare_queue_with(&kept, &policies).await.unwrap();
    let to = client.session.destination(Destination::Queue(&kept));
    publish(&mut client, to, &Properties::default(), &[b"one", b"two", b"three"]).await;
    ack_all(&mut client, &kept, 3).await;
    assert_eq!(client.session.rewind(&kept, Since::Beginning).await, Ok(3));
    ack_all(&mut client, &kept, 3).await;
    assert_eq!(client.session.fork(&kept, Since::Beginning, &copy).await, Ok(3));
    let few = format!("{when} few");
    let mut policies = QueuePolicies::default();
    policies.retain_bytes = Some(1);
    client.session.declare_queue_with(&few, &policies).await.unwrap();
    client.send(&few, b"kept no longer").await;
    ack_all(&mut client, &few, 1).await;
    super::until("it is forgotten", || client.session.inspect(&few).unwrap().retained == 0).await;

    let keyed = format!("{when} keyed");
    client.declare(&keyed).await;
    let to = client.session.destination(Destination::Queue(&keyed));
    for number in 0..KEYS {
        let key = number.to_string();
        let properties = Properties { dedup_key: Some(key.as_bytes()), ..Properties::default() };
        let message = courant::Outgoing {
            to,
            properties: &properties,
            payload: b"",
            level: courant::ConfirmLevel::Committed,
            is_durable: true,
        };
        while client.session.publish(&[message], true).is_err() {
            client.session.room().await;
        }
    }
    ack_all(&mut client, &keyed, KEYS).await;

    let mut change = ScheduleChange::default();
    (change.cron, change.zone) = (Some("0 0 29 2 *"), Some("Europe/Berlin"));
    (change.to, change.missed) = (Some(Destination::Queue(&keyed)), Some(Missed::Skip));
    let said = Properties { content_type: Some("text/plain"), ..Properties::default() };
    change.message = Some((&said, b"leap day"));
    for name in [when, "gone"] {
        client.session.set_schedule(name, &change).await.unwrap();
    }
    client.session.run_schedule(when).await.unwrap();
    client.session.end_schedule("gone").await.unwrap();
}

/// Looks whether it is there.
pub(crate) async fn check(broker: &Broker, when: &str) {
    let mut client = Client::new(broker);
    let (kept, copy) = (format!("{when} kept"), format!("{when} copy"));
    let counts = client.session.inspect(&kept).unwrap();
    assert_eq!((counts.ready, counts.retained), (0, 3), "{when}");
    assert_eq!(client.session.rewind(&kept, Since::Beginning).await, Ok(3));
    for queue in [&kept, &copy] {
        client.subscribe(Subscribed::Queue(queue), 1, 60_000).await;
        assert_eq!(texts(&client.take(3).await), ["one", "two", "three"], "{queue}");
        client.session.unsubscribe(1).unwrap();
    }
    let (schedules, _) = client.session.schedules(None, 10).unwrap();
    let schedule = schedules.iter().find(|schedule| schedule.name == when).unwrap();
    assert_eq!((&*schedule.zone, schedule.missed), ("Europe/Berlin", Missed::Skip));
    assert!(schedule.ran_ms.is_some() && !schedules.iter().any(|one| one.name == "gone"));
    client.session.run_schedule(when).await.unwrap();
    let keyed = format!("{when} keyed");
    client.subscribe(Subscribed::Queue(&keyed), 1, 60_000).await;
    assert_eq!(texts(&client.take(2).await), ["leap day", "leap day"]);
}
