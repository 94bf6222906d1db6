//! Opens the fixture of format 11, which keeps definitions as they were written.

use std::sync::Arc;

use courant::testing::{keep_up, limit_format};
use courant::{
    BindingRule, Broker, EmbeddedSession, ExchangeExtras, ExchangeKind, ExchangeOptions,
    LABEL_NOTE, Policy, Principal, QueuePolicies, Refusal, Resource,
};
use courant_storage::sim::SimDisk;

use super::{folder_version, open};
use crate::client::Client;

const JSON: &str = r#"{"x-mine":1}"#;

fn settings() -> QueuePolicies {
    let (mut settings, overflow) = (QueuePolicies::default(), Policy::find("overflow").unwrap());
    overflow.set(&mut settings, overflow.usual().unwrap()).unwrap();
    settings.arguments = Some(JSON.into());
    settings
}

fn label() -> Vec<u8> {
    [b"key", LABEL_NOTE, JSON.as_bytes()].concat()
}

fn enter(broker: &Broker, namespace: &str) -> Result<EmbeddedSession, Refusal> {
    broker.session_as(namespace, &Arc::new(Principal::unrestricted("admin")))
}

async fn declare(broker: &Broker, name: &str) {
    let (mut client, mut extras) = (Client::new(broker), ExchangeExtras::default());
    client.session.declare_queue_with(name, &settings()).await.unwrap();
    extras.arguments = Some(JSON.to_owned());
    let options = ExchangeOptions::of(ExchangeKind::Direct);
    client.session.declare_exchange_with(name, options, &extras).await.unwrap();
    let binding = (Resource::Exchange(name), Resource::Queue(name), &BindingRule::Key(b""));
    client.session.bind_labeled(binding, &label()).await.unwrap();
}

pub(super) async fn write(broker: &Broker, age: &str) {
    let (mut client, deleted) = (Client::new(broker), format!("{age} deleted"));
    let name = format!("{age} written");
    declare(broker, &name).await;
    for name in [&name, &deleted] {
        client.session.declare_namespace_with(name, |_| Some(JSON.to_owned())).await.unwrap();
    }
    enter(broker, &deleted).unwrap().session().delete_namespace().await.unwrap();
}

pub(super) fn check(broker: &Broker, age: &str) {
    let (client, name) = (Client::new(broker), &format!("{age} written"));
    assert_eq!(client.session.queue(name).unwrap().policies, settings());
    assert_eq!(client.session.probe_exchange(name).unwrap().0.arguments.unwrap(), JSON);
    let binding = (Resource::Exchange(name), Resource::Queue(name), &BindingRule::Key(b""));
    assert_eq!(client.session.binding_labels(binding).unwrap()[0].to_vec(), label());
    assert_eq!(enter(broker, name).unwrap().session().namespace_metadata().unwrap(), JSON);
    assert_eq!(enter(broker, &format!("{age} deleted")).err(), Some(Refusal::NoSuchNamespace));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_an_older_node_accepts_declarations_in_the_older_format() {
    let disk = SimDisk::new();
    let broker = open(&disk);
    limit_format(&broker, 10);
    declare(&broker, "q").await;
    let mut client = Client::new(&broker);
    let described = client.session.declare_namespace_with("n", |_| Some(JSON.to_owned())).await;
    assert_eq!(described.unwrap_err().refusal, Refusal::ClusterConflict);
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    assert_eq!(folder_version(&disk), 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_down_does_not_matter_once_the_format_is_in_use() {
    let disk = SimDisk::new();
    let broker = open(&disk);
    Client::new(&broker).session.declare_queue_with("q", &settings()).await.unwrap();
    assert_eq!(folder_version(&disk), 11);
    limit_format(&broker, 0);
    write(&broker, "late").await;
    check(&broker, "late");
}
