//! Three nodes with six shards: any node serves every name, and nothing confirmed is lost with a
//! node.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::{bodies, until};
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::Cluster;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};

const SHARDS: u16 = 6;
/// The number of messages that each queue receives from one burst.
const BURST: u64 = 20;

/// The names that the test uses, and what the queues must contain.
struct Shop {
    /// One queue on each shard, which is bound to the topic.
    queues: Vec<String>,
    topic: String,
    /// A queue whose dead letters go to `dead`, on another shard.
    jobs: String,
    dead: String,
    /// The queue of a schedule on another shard.
    ticks: String,
    expected: Vec<String>,
}

impl Shop {
    fn declare(cluster: &Cluster) -> Self {
        let queues: Vec<_> = (0..SHARDS).map(|shard| cluster.name_on("orders", shard)).collect();
        let [topic, jobs, dead, schedule, ticks] =
            [("news", 1), ("jobs", 2), ("dead", 3), ("clock", 4), ("ticks", 5)]
                .map(|(stem, shard)| cluster.name_on(stem, shard));
        let declarations = format!(
            "DECLARE topic:{topic}
             DECLARE queue:{dead}
             DECLARE queue:{jobs} dead_letter:queue:{dead}
             DECLARE queue:{ticks}
             DECLARE schedule:{schedule} cron:*%20*%20*%20*%20*%20* to:queue:{ticks} missed:all"
        );
        cluster.client(0).lines(&declarations).unwrap();
        for (index, queue) in queues.iter().enumerate() {
            let commands = format!("DECLARE queue:{queue}\nBIND exchange:{topic} queue:{queue}");
            cluster.client(index % 3).lines(&commands).unwrap();
        }
        Self { queues, topic, jobs, dead, ticks, expected: Vec::new() }
    }

    /// Publishes to every queue through one node, in several ways.
    fn publish(&mut self, cluster: &Cluster, node: usize, round: &str) {
        let mut client = cluster.client(node);
        let [single, pair, fanned] = ["single", "pair", "fanned"].map(|it| format!("{round}-{it}"));
        for (shard, queue) in (0..).zip(&self.queues) {
            let id = client.publish(&format!("queue:{queue}"), single.as_bytes()).unwrap();
            assert_eq!(id.seq >> 56, shard, "{queue} is on another shard");
            client.line("BEGIN").unwrap();
            for _ in 0..2 {
                client.put(&format!("queue:{queue}"), pair.as_bytes()).unwrap();
            }
            client.line("COMMIT").unwrap();
        }
        client.publish(&format!("topic:{}", self.topic), fanned.as_bytes()).unwrap();
        self.expected.extend([single, pair.clone(), pair, fanned]);
        self.publish_burst(cluster, node, round);

        client.publish(&format!("queue:{}", self.jobs), round.as_bytes()).unwrap();
        client.line(&format!("GET queue:{}", self.jobs)).unwrap();
        let handle = client.message().unwrap().handle.unwrap();
        client.line(&format!("REJECT msg_id:{handle} confirm:synced")).unwrap();
    }

    /// Alternates between the queues and the topic, without waiting for confirms.
    fn publish_burst(&mut self, cluster: &Cluster, node: usize, round: &str) {
        let mut amqp = Amqp::open(cluster[node].addresses.amqp).unwrap();
        amqp.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
        let mut unconfirmed = 0;
        for number in 0..BURST {
            let body = format!("{round}-{number}");
            let mut targets = vec![(self.topic.as_str(), "")];
            if number % 2 == 0 {
                targets = self.queues.iter().map(|queue| ("", queue.as_str())).collect();
            }
            for target in targets {
                amqp.publish(target, Basic::default(), body.as_bytes()).unwrap();
                unconfirmed += 1;
            }
            self.expected.push(body);
        }
        let mut tags: Vec<u64> = (1..=unconfirmed).collect();
        while !tags.is_empty() {
            let confirm = amqp.expect(id::ACK).unwrap();
            let is_multiple = confirm.arguments[8] != 0;
            tags.retain(|tag| *tag > confirm.tag() || (*tag < confirm.tag() && !is_multiple));
        }
    }

    fn due_times(&self, client: &mut Client) -> Vec<u64> {
        client.line(&format!("LIST messages queue:{} count:1000", self.ticks)).unwrap();
        client.told().iter().map(|item| item.field("timestamp").unwrap().parse().unwrap()).collect()
    }

    fn verify(&self, client: &mut Client, rounds: &[&str]) {
        for queue in &self.queues {
            assert_eq!(bodies(&client.drain(queue).unwrap()), self.expected, "in {queue}");
        }
        until("the dead letters have left", || {
            let counts = client.line(&format!("STATS queue:{}", self.jobs)).unwrap();
            field(&counts, "bytes") == Some("0")
        });
        assert_eq!(bodies(&client.drain(&self.dead).unwrap()), rounds);
        let before = self.due_times(client).len();
        until("the schedule continues", || self.due_times(client).len() > before);
        let due = self.due_times(client);
        assert!(due.is_sorted_by(|earlier, later| earlier + 1000 == *later), "{due:?}");
    }
}

fn assert_leaders_are_balanced(cluster: &Cluster) {
    let led: Vec<_> = (0..3).map(|node| cluster.led_by(node)).collect();
    assert!(led.iter().all(|shards| shards.len() == 2), "{led:?}");
}

#[test]
fn messages_on_all_shards_survive_the_loss_of_a_node() {
    let mut cluster = Cluster::sharded(3, SHARDS);
    assert_leaders_are_balanced(&cluster);
    let mut shop = Shop::declare(&cluster);
    let victim = cluster.leader_of(1);
    let (survivor, other) = ((victim + 1) % 3, (victim + 2) % 3);
    shop.publish(&cluster, victim, "first");
    shop.publish(&cluster, survivor, "second");

    let mut client = cluster.client(other);
    client.line("BEGIN").unwrap();
    for queue in &shop.queues[..2] {
        client.put(&format!("queue:{queue}"), b"rejected").unwrap();
    }
    assert_eq!(client.refused("COMMIT").unwrap().name, "cross-shard");

    // The client leaves while the shard has no leader, which must release the unacked message.
    client.line(&format!("GET queue:{}", shop.queues[1])).unwrap();
    cluster[victim].kill();
    drop(client);

    cluster.restart(victim);
    cluster.wait_balanced();
    assert_leaders_are_balanced(&cluster);
    shop.publish(&cluster, other, "third");
    shop.verify(&mut cluster.client(victim), &["first", "second", "third"]);
}
