//! Opens the fixture of format 9, which has push subscriptions.

use std::time::Duration;

use courant::push::PushChange;
use courant::testing::keep_up;
use courant::{AdminRequest, Broker};
use courant_storage::sim::SimDisk;

use super::{folder_version, open};
use crate::client::Client;

/// No sender runs in these tests, so nothing connects to these URLs.
const WEBHOOK: &str = "https://webhook.invalid/a?b=c";
const CONSUMER: &str = "tcp://consumer.invalid:9000";

pub(super) async fn write(broker: &Broker, age: &str) {
    let (mut client, queue) = (Client::new(broker), format!("{age} pushed"));
    client.declare(&queue).await;
    let mut webhook = PushChange::default();
    (webhook.queue, webhook.url) = (Some(queue.as_str()), Some(WEBHOOK));
    (webhook.concurrency, webhook.timeout_ms, webhook.rate) = (Some(3), Some(4000), Some(5));
    webhook.headers = Some(vec![("X-Age", age)]);
    let (mut dial_back, dialed) = (PushChange::default(), format!("{age} dial-back"));
    dial_back.url = Some(CONSUMER);
    for request in [
        AdminRequest::SetPush(age, webhook),
        AdminRequest::RotatePush(age),
        AdminRequest::SetPush(&dialed, dial_back.clone()),
        AdminRequest::SetPush("deleted", dial_back),
        AdminRequest::DeletePush("deleted"),
    ] {
        client.session.admin(request).await.unwrap();
    }
    let push = broker.push_definitions().into_iter().find(|push| push.name == age).unwrap();
    broker.pause_push(&push, "it is gone").await.unwrap();
}

pub(super) fn check(broker: &Broker, age: &str) {
    let all = broker.push_definitions();
    assert_eq!(all.len(), 4);
    let find = |name: &str| all.iter().find(|push| push.name == name).unwrap();
    let (push, dial_back) = (find(age), find(&format!("{age} dial-back")));
    assert_eq!((push.url.as_str(), push.queue.clone()), (WEBHOOK, Some(format!("{age} pushed"))));
    assert_eq!((push.concurrency, push.timeout, push.rate), (3, Duration::from_secs(4), Some(5)));
    assert_eq!(push.headers, [("x-age".to_owned(), age.to_owned())]);
    assert_eq!((push.paused, push.pause_reason.as_deref()), (true, Some("it is gone")));
    let keys: Vec<_> = push.secrets(push.rotated_ms).map(|secret| secret.key().len()).collect();
    assert_eq!(keys, [32, 32]);
    assert!(dial_back.is_dial_back() && dial_back.url == CONSUMER && dial_back.secret.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_stored_push_subscription_raises_the_version() {
    let disk = SimDisk::new();
    let broker = open(&disk);
    let mut client = Client::new(&broker);
    let mut invalid = PushChange::default();
    invalid.url = Some(WEBHOOK);
    client.session.admin(AdminRequest::SetPush("p", invalid)).await.unwrap_err();
    client.session.admin(AdminRequest::DeletePush("p")).await.unwrap_err();
    client.declare("q").await;
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    assert_eq!(folder_version(&disk), 2);
    write(&broker, "first").await;
    assert_eq!(folder_version(&disk), 9);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_create_one_secret() {
    let broker = open(&SimDisk::new());
    Client::new(&broker).declare("q").await;
    let create = async || {
        let (mut client, mut change) = (Client::new(&broker), PushChange::default());
        (change.queue, change.url) = (Some("q"), Some(WEBHOOK));
        match client.session.admin(AdminRequest::SetPush("p", change)).await {
            Ok(courant::AdminAnswer::Push(report, _)) => report.secret,
            other => panic!("{other:?}"),
        }
    };
    let (first, second) = tokio::join!(create(), create());
    assert_eq!(first.xor(second), broker.push_definitions()[0].secret);
}
