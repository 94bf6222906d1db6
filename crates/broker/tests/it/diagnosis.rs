//! `explain`, the overview and the metrics agree on each state in `diagnosis.txt`.

use crate::client::{Client, Event, Got, PATIENCE};
use crate::overview::{open, pass};
use courant::{Broker, ConfirmLevel, Destination, Outgoing, Properties, Subscribed, Verdict};
use courant_storage::sim::SimDisk;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

static CLOCK: AtomicU64 = AtomicU64::new(1000);

struct Scene {
    broker: Broker,
    admin: Client,
    /// The steps use the first one, unless they name the second.
    consumers: Vec<Client>,
    received: VecDeque<Got>,
}

impl Scene {
    async fn start(settings: &str) -> Self {
        let broker = open(&SimDisk::new(), || CLOCK.load(Ordering::SeqCst));
        let mut admin = Client::new(&broker);
        admin.declare("other").await;
        let mut settings: Value = format!("{{{settings}}}").parse().unwrap();
        settings.as_object_mut().unwrap().entry("visibility").or_insert(1_800_000.into());
        let request = json!({"op": "declare_queue", "name": "q", "settings": settings});
        admin.session.execute(&serde_json::from_value(request).unwrap()).await.unwrap();
        Self { broker, admin, consumers: Vec::new(), received: VecDeque::new() }
    }

    async fn subscribe(&mut self, prefetch: u32) {
        let mut consumer = Client::new(&self.broker);
        consumer.subscribe(Subscribed::Queue("q"), 1, prefetch).await;
        self.consumers.push(consumer);
    }

    async fn take(&mut self) -> Got {
        if self.received.is_empty() {
            for event in self.consumers[0].line.wait(1).await {
                let Event::Got(got) = event else { panic!("{event:?}") };
                self.received.push_back(got);
            }
        }
        self.received.pop_front().unwrap()
    }

    async fn settle(&mut self, verdict: Verdict) -> Got {
        let got = self.take().await;
        assert_eq!(self.consumers[0].settle(got.handle, verdict), Ok(1));
        got
    }

    async fn put_with(&mut self, properties: &Properties<'_>) {
        let to = self.admin.session.destination(Destination::Queue("q"));
        let level = ConfirmLevel::Committed;
        let message = Outgoing { to, properties, payload: b"job", level, is_durable: true };
        self.admin.session.publish(&[message], true).unwrap();
        self.admin.session.published().await.unwrap();
    }

    async fn await_losses(&mut self, count: u32) {
        let (text, started) = (format!("has discarded {count} messages"), Instant::now());
        loop {
            let all = format!("{:?}", self.admin.session.explain_queue("q").await.unwrap());
            if all.contains(&text) {
                return assert!(!all.contains("has dead-lettered"), "{all}");
            }
            assert!(started.elapsed() < PATIENCE, "{all}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn run(&mut self, step: &str) {
        let (verb, number) = step.split_once(' ').unwrap_or((step, "1"));
        let number: u32 = number.parse().unwrap();
        match verb {
            "sub" => self.subscribe(number).await,
            "channel-limit" => self.consumers[0].session.set_credit(Some(number), None),
            "lost" => self.await_losses(number).await,
            "wait" => {
                self.admin.sync_settles().await.unwrap();
                for _ in 0..number.div_ceil(10) {
                    pass(&self.broker, &CLOCK, number.min(10).into());
                }
            }
            _ => {
                for _ in 0..number {
                    self.act(verb).await;
                }
            }
        }
    }

    async fn act(&mut self, verb: &str) {
        match verb {
            "put" => drop(self.admin.send("q", b"job").await),
            "put-keyed" => {
                self.put_with(&Properties { ordering_key: Some(b"k"), ..Properties::NONE }).await;
            }
            "put-delayed" => {
                let deliver_at_ms = Some(self.admin.session.now_ms() + 86_400_000);
                self.put_with(&Properties { deliver_at_ms, ..Properties::NONE }).await;
            }
            "take" => drop(self.take().await),
            "ack" => drop(self.settle(Verdict::Ack).await),
            "ack-second" => {
                let events = self.consumers[1].line.wait(1).await;
                let [Event::Got(got)] = &events[..] else { panic!("{events:?}") };
                assert_eq!(self.consumers[1].settle(got.handle, Verdict::Ack), Ok(1));
            }
            "nack" => drop(self.settle(Verdict::Nack).await),
            "reject" => drop(self.settle(Verdict::Reject).await),
            "snooze" => drop(self.settle(Verdict::Snooze(0)).await),
            "extend" => self.received = [self.settle(Verdict::Extend(None)).await].into(),
            "serve-other" => self.admin.subscribe(Subscribed::Queue("other"), 1, 1).await,
            "sub-unlimited" => self.subscribe(courant::limits::CREDIT_MAX).await,
            "leave" => self.consumers.clear(),
            "crash" => {
                self.subscribe(1).await;
                self.take().await;
                self.consumers.remove(0).session.close_lost();
            }
            _ => panic!("unknown step {verb}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_right_cause_comes_first_and_a_healthy_queue_raises_no_alarm() {
    for state in include_str!("diagnosis.txt").split("\n\n").filter(|it| !it.starts_with('#')) {
        println!("{state}");
        let lines: Vec<_> = state.lines().collect();
        let mut scene = Scene::start(lines[0].split_once('|').unwrap().1).await;
        for part in lines[1].split("; ") {
            let (times, steps) = part.split_once(" times: ").unwrap_or(("1", part));
            for step in (0..times.parse().unwrap()).flat_map(|_: u32| steps.split(", ")) {
                scene.run(step).await;
            }
        }
        let expected: Vec<_> = lines.get(2).unwrap_or(&"").split(" | ").collect();
        let causes: Vec<_> =
            scene.broker.metrics().queues.into_iter().flat_map(|it| it.stuck).collect();
        assert_eq!(causes.join(" "), expected[0]);
        let first = scene.admin.session.explain_queue("q").await.unwrap().remove(0);
        let stuck = scene.admin.session.overview().await.unwrap().stuck;
        if let [_, sentence, command] = expected[..] {
            assert!(first.sentence.contains(sentence), "{first:?}");
            assert!(first.command.contains(command), "{first:?}");
            assert!(stuck[0].finding.sentence.starts_with(&first.sentence), "{stuck:?}");
        } else {
            assert!(stuck.is_empty() && first.sentence.starts_with("The queue has"), "{first:?}");
        }
        drop((scene.admin, scene.consumers));
        scene.broker.close().await.unwrap();
    }
}
