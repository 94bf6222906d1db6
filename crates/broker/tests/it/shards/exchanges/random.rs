//! Runs the same random operations on several shards and on one broker, and compares the results.

use super::operation::{Draw, Message, Operation, SESSIONS};
use super::world::World;
use crate::client::{PATIENCE, seed};
use courant::{Broker, Options};
use courant_engine::partition::shard_of;
use courant_storage::sim::Dice;
use courant_storage::suite::soak_seed;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const STEPS: usize = 400;

/// How often each interesting thing has happened.
type Seen = BTreeMap<&'static str, u64>;

struct Run {
    shards: u16,
    many: World,
    one: World,
    draw: Draw,
    seen: Seen,
}

impl Run {
    fn see(&mut self, what: &'static str, count: usize) {
        *self.seen.entry(what).or_default() += count as u64;
    }

    async fn change(&mut self, by: usize, operation: &Operation) {
        let result = self.many.change(by, operation).await;
        assert_eq!(result, self.one.change(by, operation).await);
        if let (Operation::Bind(binding), Ok(())) = (operation, result) {
            let owner = |name: &str| shard_of("/", name, self.shards);
            let spans = owner(&binding.exchange) != owner(&binding.to);
            self.see("bindings across shards", spans.into());
            self.see("chains across shards", (spans && !binding.is_to_queue).into());
            self.draw.bindings.push(binding.clone());
        }
        let (many, one) = (self.many.topology(), self.one.topology());
        let differences: Vec<_> = many.symmetric_difference(&one).collect();
        assert!(differences.is_empty(), "only one side has {differences:?}");
    }

    async fn publish(&mut self, all: Vec<Vec<Vec<Message>>>) {
        let outcomes = self.many.publish(&all).await;
        let expected = self.one.publish(&all).await;
        for message in all.iter().flatten().flatten() {
            assert_eq!(outcomes.get(&message.body), expected.get(&message.body), "{message:?}");
        }
        let accepted = || expected.values().flatten();
        self.see("messages for several queues", accepted().filter(|it| it.0 > 1).count());
        self.see("unroutable messages", accepted().filter(|it| it.1).count());
    }

    async fn drain(&mut self, by: usize, queue: &str, rejects: bool) {
        let drained = self.many.drain(by, queue, rejects).await;
        assert_eq!(drained, self.one.drain(by, queue, rejects).await, "in {queue}");
        assert_eq!(self.many.dead_letters(), self.one.dead_letters());
        self.see("claimed messages", drained.0.values().flatten().count());
    }

    async fn compare_subscriptions(&mut self) {
        let start = Instant::now();
        while self.many.received() != self.one.received() && start.elapsed() < PATIENCE {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(self.many.received(), self.one.received());
    }
}

async fn run(dice: Dice, shards: u16) -> Seen {
    let many = World::new(courant::testing::shards(shards)).await;
    let one = World::new(vec![Broker::in_memory(Options::default()).unwrap()]).await;
    let mut run = Run { shards, many, one, draw: Draw::new(dice, shards), seen: Seen::new() };
    for step in 0..STEPS {
        let by = run.draw.below(SESSIONS);
        let operation = run.draw.operation(step, &|name| run.one.kind_of(name));
        println!("{step}: session {by} of {shards} shards: {operation:?}");
        match operation {
            Operation::Publish(all) => run.publish(all).await,
            Operation::Drain(queue, rejects) => run.drain(by, &queue, rejects).await,
            change => run.change(by, &change).await,
        }
        run.compare_subscriptions().await;
    }
    for queue in run.draw.queues() {
        for by in 0..SESSIONS {
            run.drain(by, &queue, false).await;
        }
    }
    let delivered = run.one.received().iter().flat_map(BTreeMap::values).flatten().count();
    run.see("delivered messages", delivered);
    run.see("dead letters", usize::try_from(run.one.dead_letters().0).unwrap());
    run.many.close().await;
    run.one.close().await;
    run.seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_topologies_deliver_as_on_one_shard() {
    let (dice, mut seen) = (Dice::new(seed()), Seen::new());
    let rounds = if soak_seed().is_some() { 400 } else { 8 };
    for (round, shards) in (0..rounds).zip([2, 3, 4, 6].into_iter().cycle()) {
        println!("round {round}");
        let finished = tokio::time::timeout(4 * PATIENCE, Box::pin(run(dice.of(round), shards)));
        for (what, count) in finished.await.expect("the round ends") {
            *seen.entry(what).or_default() += count;
        }
    }
    println!("{seen:?}");
    assert!(seen.len() == 7 && seen.values().all(|count| *count > 0), "{seen:?}");
}
