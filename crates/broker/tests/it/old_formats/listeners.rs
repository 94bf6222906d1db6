//! Opens the fixture of format 10, which has the listeners of exchanges.

use courant::testing::{change_listeners, keep_up, listeners, replayed_hash};
use courant::{Broker, QueueOptions};
use courant_storage::sim::SimDisk;

use super::{folder_version, open};
use crate::client::Client;

pub(super) async fn write(broker: &Broker, age: &str) {
    let (mut client, name) = (Client::new(broker), format!("{age} shared"));
    client.session.declare_topic(&name).await.unwrap();
    change_listeners(&mut client.session, &name, &[1, 4], true).await.unwrap();
    change_listeners(&mut client.session, &name, &[15], true).await.unwrap();
    change_listeners(&mut client.session, &name, &[4], false).await.unwrap();
}

pub(super) fn check(broker: &Broker, age: &str) {
    assert_eq!(listeners(&Client::new(broker).session, &format!("{age} shared")), [1, 15]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_listener_raises_the_version() {
    let disk = SimDisk::new();
    let broker = open(&disk);
    let mut client = Client::new(&broker);
    client.session.declare_topic("t").await.unwrap();
    client.session.declare_subscriber("#", b"", "s", QueueOptions::default()).await.unwrap();
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    assert_eq!(folder_version(&disk), 2);
    let before = broker.ledger_hash();
    change_listeners(&mut client.session, "t", &[3], true).await.unwrap();
    assert_eq!(folder_version(&disk), 10);
    let after = broker.ledger_hash();
    assert_ne!(before, after);
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    disk.kill();
    drop((client, broker));
    assert_eq!(tokio::task::block_in_place(|| replayed_hash(disk.mount())).unwrap(), after);
}
