//! Opens backups of a 0.4.0 cluster that has grown from two shards to three.
//!
//! The queues `old-N` were declared before it grew, and `new-N` afterward. The exchange `shop`
//! routes the key `order` to all of them through the exchange `all`, and any other key to `old-0`
//! through its alternate. One backup has the definitions in records, and the other in snapshots.

use courant_e2e::broker::bodies;
use courant_e2e::cli;
use courant_e2e::cluster::Cluster;
use std::path::Path;

/// The shard of each queue. Without their pins, `old-0` and `old-1` would be on shard 2.
const SHARDS: [(&str, [u64; 6]); 2] = [("old", [1, 0, 1, 0, 0, 1]), ("new", [1, 0, 0, 2, 0, 0])];

fn restore_and_route(backup: &str) {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/grown-0.4.0");
    let mut cluster = Cluster::new(1);
    let (backup, directory) = (fixture.join(backup), tempfile::tempdir().unwrap());
    let line =
        format!("courant restore '{}' --data {}", backup.display(), cluster[0].data.display());
    let running = cli::shell(cluster[0].addresses.native, &line, directory.path());
    let ended = running.unwrap().end().unwrap();
    assert_eq!(ended.code(), Some(0), "{ended:?}");
    cluster[0].set_shards(3);
    cluster.start_all();
    let mut client = cluster.client(0);
    client.publish("exchange:shop key:order", b"routed").unwrap();
    for (stem, shards) in SHARDS {
        for (number, shard) in shards.into_iter().enumerate() {
            let queue = format!("{stem}-{number}");
            let id = client.publish(&format!("queue:{queue}"), b"direct").unwrap();
            assert_eq!(id.seq >> 56, shard, "{queue}");
            assert_eq!(bodies(&client.drain(&queue).unwrap()), ["before", "routed", "direct"]);
        }
    }
    client.publish("exchange:shop key:other", b"unmatched").unwrap();
    assert_eq!(bodies(&client.drain("old-0").unwrap()), ["unmatched"]);
    client.publish("topic:news", b"news").unwrap();
    assert_eq!(bodies(&client.drain("news/archive").unwrap()), ["news"]);
}

#[test]
fn a_grown_cluster_opens_from_its_records() {
    restore_and_route("records");
}

#[test]
fn a_grown_cluster_opens_from_its_snapshots() {
    restore_and_route("snapshot");
}
