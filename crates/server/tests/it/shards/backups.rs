//! Backups of a cluster in which no node has all shards, and the two ways back to a cluster.

use std::path::{Path, PathBuf};

use courant_e2e::broker::bodies;
use courant_e2e::cli::{self, Ended};
use courant_e2e::cluster::Cluster;
use serde_json::{Value, json};

const SHARDS: u16 = 6;

/// A cluster with one queue on each shard.
struct Site {
    cluster: Cluster,
    /// The highest sequence number that each shard has assigned.
    last_seqs: Vec<u64>,
}

impl Site {
    fn publish(&mut self, body: &str) {
        let mut client = self.cluster.client(0);
        for (shard, last) in (0..).zip(&mut self.last_seqs) {
            let queue = format!("queue:{}", self.cluster.name_on("q", shard));
            client.line(&format!("DECLARE {queue}")).unwrap();
            let seq = client.publish(&queue, body.as_bytes()).unwrap().seq;
            assert!(seq > *last && seq >> 56 == u64::from(shard), "{seq:x} follows {last:x}");
            *last = seq;
        }
    }

    fn drain(&self, shard: u16) -> Vec<String> {
        bodies(&self.cluster.client(0).drain(&self.cluster.name_on("q", shard)).unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.directory().join(name)
    }

    /// Runs a command in the directory of the test.
    fn shell(&self, line: &str) -> Ended {
        let running = cli::shell(self.cluster[0].addresses.native, line, self.cluster.directory());
        running.unwrap().end().unwrap()
    }

    fn fails(&self, line: &str, error: &str) {
        let ended = self.shell(line);
        assert!(ended.code() == Some(1) && ended.stderr.contains(error), "{line}: {ended:?}");
    }

    fn data(&self, node: usize) -> String {
        self.cluster[node].data.display().to_string()
    }

    /// Returns the shards that the status of the cluster does not place on a node.
    fn missing_on(&self, node: usize) -> Vec<u16> {
        let address = self.cluster[node].cluster_address.to_string();
        let placements = courant_e2e::cluster::shards::placements(&self.cluster.status(node));
        (0..).zip(placements).filter(|it| !it.1.voters.contains(&address)).map(|it| it.0).collect()
    }
}

#[test]
fn backups_and_survivors_bring_back_all_shards() {
    let cluster = Cluster::sharded(4, SHARDS);
    let mut site = Site { cluster, last_seqs: vec![0; SHARDS.into()] };
    let survivor = (0..4).find(|node| !site.missing_on(*node).is_empty()).unwrap();
    let missing = site.missing_on(survivor);
    site.publish("before");
    for node in 0..4 {
        back_up(&site, node);
    }
    site.publish("after");
    // This also makes the survivor catch up.
    site.shell(&format!("courant backup later/ --data {}", site.data(survivor)));
    partial_results_are_reported(&site, survivor, missing[0]);
    the_copy_with_the_most_data_is_restored(&site, survivor, missing[0]);

    for node in (0..4).filter(|node| *node != survivor) {
        site.cluster[node].wipe().unwrap();
    }
    site.cluster[survivor].kill();
    recover(&site, survivor, &missing);
    site.cluster.start_all();
    site.cluster.wait_balanced();
    site.publish("recovered");
    for shard in 0..SHARDS {
        let expected = ["before", "after", "recovered"].into_iter();
        let expected = expected.filter(|it| *it != "after" || !missing.contains(&shard));
        assert_eq!(site.drain(shard), expected.collect::<Vec<_>>(), "shard {shard}");
    }

    for node in &mut site.cluster.nodes {
        node.wipe().unwrap();
    }
    restore_to_one_node(&mut site);
    clusters_are_not_mixed(&site, survivor, missing[0]);
}

fn back_up(site: &Site, node: usize) {
    let ended = site.shell(&format!("courant backup b{node}/ --data {} --json", site.data(node)));
    let (report, missing) = (parse(&ended), site.missing_on(node));
    assert_eq!(ended.code(), Some(if missing.is_empty() { 0 } else { 3 }), "{ended:?}");
    assert_eq!(report["missing_shards"], json!(missing));
    assert_eq!(report["shards"].as_array().unwrap().len() + missing.len(), usize::from(SHARDS));
}

fn parse(ended: &Ended) -> Value {
    serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
}

fn partial_results_are_reported(site: &Site, node: usize, missing: u16) {
    let data = site.data(node);
    site.fails(&format!("courant backup one.tar --data {data}"), "select a shard with --shard");
    site.fails(&format!("courant backup - --data {data} --shard {missing}"), "does not contain");
    site.fails(&format!("courant copy {data} copy"), "several shards");
    site.fails(&format!("courant restore b{node} --data partial"), "nothing was restored");
    assert!(!site.path("partial").exists() && !site.path("one.tar").exists());

    let check = site.shell(&format!("courant check b{node}"));
    assert!(check.code() == Some(3) && check.stderr.contains(&missing.to_string()), "{check:?}");
    let inspected = parse(&site.shell(&format!("courant inspect b{node} --json")));
    assert_eq!(inspected["shards"][1]["queued_messages"], 1, "{inspected}");

    let pipe = format!("courant backup - --data {data} --shard 0 | courant restore - --data piped");
    let piped = site.shell(&pipe).success().unwrap();
    assert!(piped.contains("does not contain shards 1, 2, 3, 4, 5"), "{piped}");
    site.fails("courant serve --data piped --native 127.0.0.1:0", "cannot run standalone");
}

/// A backup that is taken later can have older data, as that of a stopped node does.
fn the_copy_with_the_most_data_is_restored(site: &Site, node: usize, missing: u16) {
    site.shell(&format!("courant restore b{node}/* --shard 0 --data old")).success().unwrap();
    let postdate = r#"LC_ALL=C sed -i 's/"created_ms":1/"created_ms":2/' stale/shards/0/*.tar"#;
    site.shell(&format!("cp -r b{node} stale && {postdate}")).success().unwrap();
    let restored = parse(&site.shell("courant restore later stale --shard 0 --data new --json"));
    let shard = &restored["shards"][0];
    assert!(shard["file"].as_str().unwrap().starts_with("later/"), "{restored}");
    assert_eq!(shard["messages"], 2, "{restored}");

    // Restored data has no member identity, so only its records show that it is misplaced.
    let other = (1..SHARDS).find(|it| site.path(&format!("later/shards/{it}")).exists()).unwrap();
    let misplace = format!(
        "courant restore later --shard {other} --data new && \
         mv new/shards/{other} new/shards/{missing}"
    );
    site.shell(&misplace).success().unwrap();
    let error = format!("contains the data of shard {other}");
    site.fails("courant check new", &error);
    site.fails("courant cluster recover --data new --dry-run", &error);
}

/// The running cluster was restored from `b0` to `b3`, and therefore has another ID.
fn clusters_are_not_mixed(site: &Site, node: usize, missing: u16) {
    let back_up = format!("courant backup b{node}/ --data {}", site.data(0));
    site.shell(&format!("{back_up} --shard 0")).success().unwrap();
    site.fails("courant restore b0 b1 b2 b3 --data mixed", "different clusters");
    site.fails(&format!("courant restore b{node} --data mixed"), "from another cluster");
    assert!(!site.path("mixed").exists());

    site.shell(&back_up).success().unwrap();
    let current = site.shell(&format!("courant restore b{node} --data current"));
    assert!(current.stderr.contains("from another cluster"), "{current:?}");
    current.success().unwrap();
    let add = format!("courant restore b{node} --shard {missing} --data piped");
    site.fails(&add, "has shards of cluster");
}

/// Follows the runbook for the loss of a majority, with one surviving node.
fn recover(site: &Site, node: usize, missing: &[u16]) {
    let data = site.data(node);
    let recover = format!("courant cluster recover --data {data} --yes");
    site.fails(&recover, "nothing was changed");
    assert!(Path::new(&data).join("raft").exists());
    let place = |shard: u16| Path::new(&data).join(format!("shards/{shard}"));
    let stored = place((1..SHARDS).find(|it| !missing.contains(it)).unwrap());
    std::fs::rename(&stored, place(missing[0])).unwrap();
    site.fails(&format!("courant cluster recover --data {data} --dry-run"), "must be shard");
    site.fails(&format!("courant check {data}"), "must be shard");
    std::fs::rename(place(missing[0]), &stored).unwrap();
    let list = missing.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    let restore = format!("courant restore b0 b1 b2 b3 --shard {list} --data {data}");
    assert!(site.shell(&restore).success().unwrap().contains("courant cluster recover"));
    site.fails(&restore, "not empty");
    site.shell(&recover).success().unwrap();
    site.shell(&format!("courant check {data}")).success().unwrap();
    let part = format!("courant serve --data {data}/shards/1 --native 127.0.0.1:0");
    site.fails(&part, "contains only shard 1");
}

fn restore_to_one_node(site: &mut Site) {
    let restore = format!("courant restore b0 b1 b2 b3 --data {} --json", site.data(0));
    assert_eq!(parse(&site.shell(&restore))["missing_shards"], json!([]));
    site.cluster[0].peers = vec![site.cluster[0].cluster_address];
    site.cluster[0].spawn().unwrap();
    site.cluster[0].wait_ready().unwrap();
    // Each restore skips a random number of IDs, so two of them are not ordered.
    site.last_seqs = (0..SHARDS).map(|shard| (u64::from(shard) << 56) + (4096 << 32)).collect();
    site.publish("restored");
    for shard in 0..SHARDS {
        assert_eq!(site.drain(shard), ["before", "restored"], "shard {shard}");
    }
}
