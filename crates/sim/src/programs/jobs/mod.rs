//! Producers publish jobs, workers turn them into outputs, and an operator interferes.
//!
//! The clients write all that they see into a ledger. Once the queues have drained, `ledger.rs`
//! checks the history of each job against the dead letters, the outputs and the job's status.

mod consumers;
mod ledger;
mod script;

pub(crate) use script::Script;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::sync::watch;

use super::Stage;
use crate::client::{Client, Operator, check_patience};
use crate::host::{below, now_ms, sleep_ms};
use crate::plan::Feature;
use crate::rules::Rule;
use crate::trace;
use ledger::{Attempt, History, Ledger, Publish, Remains, Response};
use script::{Job, Operation, Producer};

/// How long a message that has just been moved can have the status `leaving`.
const LEAVING_MS_MAX: u64 = 1_000;

struct App<'a> {
    stage: &'a Stage,
    script: &'a Script,
    ledger: RefCell<Ledger>,
    is_done: watch::Sender<bool>,
}

impl App<'_> {
    async fn done(&self) {
        drop(self.is_done.subscribe().wait_for(|it| *it).await);
    }

    /// Publishes each job once. After a lost connection, it continues with the next ones.
    async fn produce(&self, number: usize, producer: &Producer) {
        let (name, mut client) = (format!("producer{number}"), None::<Client>);
        for jobs in producer.jobs.chunks(producer.window) {
            sleep_ms(below(producer.pause_ms + 1)).await;
            let mut own = match client.take().filter(|it| !it.is_lost) {
                Some(client) => client,
                None => Client::connect(self.stage.world, producer.endpoint, &name).await,
            };
            let ids: Vec<_> = jobs.iter().map(|job| self.send(&mut own, number, job)).collect();
            for (job, id) in jobs.iter().zip(ids) {
                let Some(reply) = own.finish(id).await.ok().filter(|it| !it.is_interrupted())
                else {
                    continue;
                };
                let id = reply.field("msg_id").map(str::to_owned);
                if reply.error.as_deref().is_some_and(|it| ["queue-full", "nack"].contains(&it)) {
                    trace::reach(Feature::Limits);
                }
                self.ledger.borrow_mut().job(&job.name).publish =
                    if reply.is_ok() { Publish::Confirmed(id) } else { Publish::Rejected };
            }
            client = Some(own);
        }
    }

    fn send(&self, client: &mut Client, producer: usize, job: &Job) -> u64 {
        let (ledger, sent_at_ms) = (&mut *self.ledger.borrow_mut(), now_ms());
        let (publish, attempts, may_be_canceled) =
            (Publish::Unknown, Vec::new(), sent_at_ms <= ledger.purges_until_ms && sent_at_ms > 0);
        ledger.jobs.push(History {
            job: job.clone(),
            producer,
            publish,
            sent_at_ms,
            attempts,
            may_be_canceled,
        });
        client.start(&format!("PUB queue:{}{} {}", self.script.queue, job.options, job.name))
    }

    async fn operate(&self, operator: &mut Operator) {
        for (pause_ms, operation) in &self.script.operations {
            sleep_ms(*pause_ms).await;
            match operation {
                Operation::Change(settings) => self.change(operator, settings).await,
                Operation::Policy(settings) => self.set_policy(operator, settings).await,
                Operation::Purge => self.purge(operator).await,
                Operation::Cancel(age) => self.cancel(operator, *age).await,
            }
        }
        self.change(operator, "paused:no").await;
    }

    async fn change(&self, operator: &mut Operator, settings: &str) {
        operator
            .require(&format!("DECLARE queue:{} change:yes {settings}", self.script.queue))
            .await;
    }

    /// As users do, it gives the policy a pattern that also matches the queue's other queues.
    async fn set_policy(&self, operator: &mut Operator, settings: &str) {
        if settings.is_empty() {
            operator.request("DELETE policy:jobs").await;
            return;
        }
        operator
            .require(&format!("DECLARE policy:jobs pattern:^{} {settings}", self.script.queue))
            .await;
        trace::reach(Feature::Policies);
    }

    async fn purge(&self, operator: &mut Operator) {
        /// How long a request whose connection is lost can still take effect once its shard serves.
        const LOST_REQUEST_MS: u64 = 5_000;
        {
            let ledger = &mut *self.ledger.borrow_mut();
            ledger.purges_until_ms = u64::MAX;
            let is_open =
                |it: &&mut History| it.attempts.iter().all(|it| it.response != Response::Committed);
            ledger.jobs.iter_mut().filter(is_open).for_each(|it| it.may_be_canceled = true);
        }
        let mut lateness_ms = 0;
        if operator.attempt(&format!("PURGE queue:{}", self.script.queue)).await.is_none() {
            operator.require(&format!("STATS queue:{}", self.script.queue)).await;
            lateness_ms = LOST_REQUEST_MS;
        }
        self.ledger.borrow_mut().purges_until_ms = now_ms() + lateness_ms;
    }

    async fn cancel(&self, operator: &mut Operator, age: usize) {
        let id = {
            let ledger = &mut *self.ledger.borrow_mut();
            let mut with_ids = ledger
                .jobs
                .iter_mut()
                .rev()
                .filter(|it| matches!(it.publish, Publish::Confirmed(Some(_))));
            let Some(history) = with_ids.nth(age) else { return };
            let Publish::Confirmed(Some(id)) = &history.publish else { return };
            history.may_be_canceled = true;
            id.clone()
        };
        let reply = operator.request(&format!(r#"ADMIN {{"op":"cancel","id":"{id}"}}"#)).await;
        if reply.items.iter().any(|it| it.contains(r#""messages":1"#)) {
            trace::reach(Feature::Cancels);
        }
    }

    /// Waits until a queue holds no message.
    async fn await_drained(&self, operator: &mut Operator, queue: &str) {
        let start_ms = now_ms();
        let (mut least, mut progress_ms) = (u64::MAX, start_ms);
        loop {
            let counts = operator.require(&format!("STATS queue:{queue}")).await;
            let count = ["ready", "delayed", "open"].map(|it| counts.number(it)).iter().sum();
            if count == 0
                && operator
                    .require(&format!("LIST messages queue:{queue}"))
                    .await
                    .items
                    .iter()
                    .all(|it| it.contains("state:retained"))
            {
                return;
            }
            if count < least {
                (least, progress_ms) = (count, now_ms());
            }
            check_patience(self.stage.world, progress_ms, || {
                format!("{queue} does not drain: {}", counts.fields)
            });
            sleep_ms(250).await;
        }
    }

    async fn read_remains(&self, operator: &mut Operator) -> Remains {
        let Script { queue, dead, output, .. } = self.script;
        let mut statuses = BTreeMap::new();
        let jobs = self.ledger.borrow().jobs.clone();
        for History { job, publish, .. } in jobs {
            let Publish::Confirmed(Some(id)) = publish else { continue };
            let mut status = status_of(operator, &id).await;
            if status == "leaving" {
                sleep_ms(LEAVING_MS_MAX).await;
                status = status_of(operator, &id).await;
            }
            statuses.insert(job.name, status);
        }
        if self.script.stores_results() {
            for delivery in operator.list_messages(output).await {
                let attempt = Attempt {
                    connection: 0,
                    delivery,
                    response: Response::Committed,
                    responded_at_ms: 0,
                };
                self.ledger
                    .borrow_mut()
                    .outputs
                    .entry(attempt.delivery.body.clone())
                    .or_default()
                    .push(attempt);
                trace::reach(Feature::Results);
            }
        }
        let mut letters = Vec::new();
        for name in std::collections::BTreeSet::from([dead.clone(), format!("{queue}/dead")]) {
            let count = operator.request(&format!("STATS queue:{name}")).await.number("ready");
            let fetched = operator.list_messages(&name).await;
            if fetched.len() as u64 != count {
                trace::fail(
                    Rule::Accounting,
                    &format!("{name} counts {count} of {} messages", fetched.len()),
                );
            }
            letters.extend(fetched);
        }
        let mut retained = None;
        if self.script.ever_sets("retain") {
            // Limits and TTLs would apply to the rewound messages.
            self.set_policy(operator, "").await;
            self.change(operator, "max_length:default message_ttl:default").await;
            operator.request(&format!("REWIND queue:{queue}")).await;
            retained = Some(operator.list_messages(queue).await);
            trace::reach(Feature::Retention);
        }
        Remains { dead: letters, retained, statuses }
    }
}

async fn status_of(operator: &mut Operator, id: &str) -> String {
    let reply = operator.require(&format!(r#"ADMIN {{"op":"message_status","id":"{id}"}}"#)).await;
    let json = reply.items.concat();
    let state = json.split(r#""state":""#).nth(1).and_then(|it| it.split('"').next());
    state.unwrap_or_default().to_owned()
}

pub(super) async fn run(stage: &Stage, script: &Script) {
    let app = App { stage, script, ledger: RefCell::default(), is_done: watch::Sender::new(false) };
    let mut operator = Operator::new(stage.world, script.operator_server, "operator");
    if !script.dead.starts_with(&script.queue) {
        operator.require(&format!("DECLARE queue:{}", script.dead)).await;
    }
    for (queue, settings) in
        [(&script.queue, &script.settings), (&script.output, &script.output_settings)]
    {
        operator.require(format!("DECLARE queue:{queue} {}", settings.join(" ")).trim_end()).await;
    }
    let lead = async {
        let producers =
            script.producers.iter().enumerate().map(|(number, it)| app.produce(number, it));
        tokio::join!(join_all(producers), app.operate(&mut operator));
        stage.finish_steps().await;
        app.await_drained(&mut operator, &script.queue).await;
        if !script.stores_results() {
            app.await_drained(&mut operator, &script.output).await;
        }
        app.is_done.send_replace(true);
    };
    let workers = script
        .workers
        .iter()
        .enumerate()
        .map(|(number, it)| consumers::work(&app, format!("worker{number}"), it));
    let collector = futures_util::future::OptionFuture::from(
        (!script.stores_results()).then(|| consumers::collect(&app)),
    );
    tokio::join!(lead, join_all(workers), collector);
    let remains = app.read_remains(&mut operator).await;
    app.ledger.borrow().check(stage.world, script, &remains);
}
