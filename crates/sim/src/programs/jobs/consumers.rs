//! The workers, and the collector of their outputs.

use super::App;
use super::ledger::{Attempt, Lifetime, Response};
use super::script::{Fate, Style, Worker};
use crate::client::{Client, Delivery, Endpoint, Lost, Protocol};
use crate::host::{below, now_ms, sleep_ms};
use crate::plan::Feature;
use crate::rules::{Exception, Rule};
use crate::trace;

/// The pause after an output has been rejected.
const POSTPONE_MS: u64 = 200;
/// How long an idle worker waits before it gives up on its hanging jobs.
const HANG_MS: u64 = 1_000;

/// One connection of a consumer.
struct Connection<'a> {
    app: &'a App<'a>,
    client: Client,
    number: usize,
    /// The handles of jobs that hang. Their leases restart if an output waits meanwhile.
    hanging: Vec<String>,
}

impl<'a> Connection<'a> {
    async fn subscribe(app: &'a App<'a>, endpoint: Endpoint, name: &str, words: &str) -> Self {
        loop {
            let mut client = Client::connect(app.stage.world, endpoint, name).await;
            let opened_at_ms = now_ms();
            let reply = client.request(&format!("SUB {words} sub_id:s")).await;
            if reply.is_ok_and(|it| it.is_ok()) {
                let connections = &mut app.ledger.borrow_mut().connections;
                connections.push(Lifetime { opened_at_ms, broken_at_ms: None });
                return Self { app, client, number: connections.len() - 1, hanging: Vec::new() };
            }
            sleep_ms(POSTPONE_MS).await;
        }
    }

    /// Waits for a delivery. Returns `None` once all work is done.
    async fn next(&mut self) -> Result<Option<Attempt>, Lost> {
        loop {
            tokio::select! {
                biased;
                delivery = self.client.receive() => return Ok(Some(self.attempt(delivery?))),
                () = self.app.done() => return Ok(None),
                () = sleep_ms(HANG_MS), if !self.hanging.is_empty() => {
                    for handle in std::mem::take(&mut self.hanging) {
                        self.client.post(&format!("NACK msg_id:{handle}"));
                    }
                }
            }
        }
    }

    fn attempt(&self, delivery: Delivery) -> Attempt {
        Attempt { connection: self.number, delivery, response: Response::None, responded_at_ms: 0 }
    }

    /// Ends the connection, and returns the deliveries that it has not handled.
    async fn close(mut self, is_clean: bool) -> Vec<Attempt> {
        let is_clean = is_clean && self.client.quit().await.is_ok();
        self.app.ledger.borrow_mut().connections[self.number].broken_at_ms =
            (!is_clean).then(now_ms);
        self.client.take_received().into_iter().map(|it| self.attempt(it)).collect()
    }
}

/// Runs a worker, which reconnects, until all work is done.
pub(super) async fn work(app: &App<'_>, name: String, worker: &Worker) {
    let words = format!("queue:{} credit:{}", app.script.queue, worker.prefetch);
    let mut is_done = false;
    while !is_done {
        let mut connection = Connection::subscribe(app, worker.endpoint, &name, &words).await;
        is_done = loop {
            match connection.next().await {
                Ok(Some(attempt)) => {
                    if Task::start(&mut connection, worker, attempt).run().await.is_err() {
                        break false;
                    }
                }
                end => break end.is_ok(),
            }
        };
        for attempt in connection.close(is_done).await {
            app.ledger.borrow_mut().job(&attempt.delivery.body).attempts.push(attempt.clone());
        }
    }
}

/// A worker's work on one delivery.
struct Task<'a, 'b> {
    connection: &'b mut Connection<'a>,
    worker: &'b Worker,
    delivery: Delivery,
    fate: Fate,
    /// The position among the job's attempts.
    index: usize,
}

impl<'a, 'b> Task<'a, 'b> {
    fn start(connection: &'b mut Connection<'a>, worker: &'b Worker, attempt: Attempt) -> Self {
        let (app, delivery) = (connection.app, attempt.delivery.clone());
        let ledger = &mut app.ledger.borrow_mut();
        let history = ledger.job(&delivery.body);
        let has_limit = app.script.settings.iter().any(|it| it.starts_with("max_attempts"));
        let fate = match (history.job.fate, history.attempts.len()) {
            (Fate::FailsOnce | Fate::HangsOnce | Fate::CrashesOnce, 1..) => Fate::Succeeds,
            (Fate::AlwaysFails, 1..) if !has_limit => Fate::Succeeds,
            (fate, _) => fate,
        };
        history.attempts.push(attempt);
        Self { index: history.attempts.len() - 1, connection, worker, delivery, fate }
    }

    fn note(&self, response: Response) {
        let ledger = &mut self.connection.app.ledger.borrow_mut();
        let attempt = &mut ledger.job(&self.delivery.body).attempts[self.index];
        if attempt.response == Response::None {
            attempt.responded_at_ms = now_ms();
        }
        attempt.response = response;
    }

    fn is_amqp(&self) -> bool {
        self.worker.endpoint.protocol == Protocol::Amqp
    }

    /// The error ends the connection.
    async fn run(mut self) -> Result<(), Lost> {
        self.connection.client.flush();
        sleep_ms(below(self.worker.work_ms + 1)).await;
        match self.fate {
            Fate::Succeeds => self.complete().await,
            Fate::CrashesOnce => {
                self.connection.client.note("drops its connection");
                Err(Lost)
            }
            Fate::HangsOnce if !self.is_amqp() => {
                self.connection.hanging.push(self.delivery.handle.clone());
                self.settle("EXTEND", " ms:100", Response::Failed).await
            }
            Fate::IsRejected => self.settle("REJECT", "", Response::Rejected).await,
            _ => {
                trace::reach(Feature::Retries);
                self.settle("NACK", "", Response::Failed).await
            }
        }
    }

    async fn settle(&mut self, verb: &str, options: &str, response: Response) -> Result<(), Lost> {
        self.note(response);
        let line = format!("{verb} msg_id:{}{options}", self.delivery.handle);
        // An AMQP channel that has begun a transaction needs one for everything.
        if self.is_amqp() && self.worker.style == Style::Commits {
            self.connection.client.post("BEGIN");
            self.connection.client.post(&line);
            return if self.connection.client.request("COMMIT").await?.is_ok() {
                Ok(())
            } else {
                Err(Lost)
            };
        }
        self.connection.client.post(&line);
        Ok(())
    }

    async fn complete(&mut self) -> Result<(), Lost> {
        let (app, Delivery { body, handle, .. }) = (self.connection.app, &self.delivery);
        let (output, job) =
            (format!("{body}.{}", self.index), handle.split('.').next().unwrap_or_default());
        let publish = format!("PUB queue:{} correlation_id:{job} {output}", app.script.output);
        let (ack, is_amqp) = (format!("ACK msg_id:{handle}"), self.is_amqp());
        let is_on_one_shard = app.script.output[..2] == app.script.queue[..2];
        let mut style = self.worker.style;
        if style == Style::Commits && !is_on_one_shard && !is_amqp {
            trace::excuse(Exception::CrossShardCommit);
            style = Style::Confirms;
        }
        let client = &mut self.connection.client;
        let request = match style {
            Style::Pipelines => {
                client.post(&publish);
                return self.settle("ACK", "", Response::Acked).await;
            }
            Style::Confirms if !client.request(&publish).await?.is_ok() => {
                return self.postpone().await;
            }
            Style::Confirms => format!("{ack} confirm:synced"),
            Style::Commits => {
                app.ledger.borrow_mut().atomic_outputs.extend(is_on_one_shard.then_some(output));
                for line in ["BEGIN", &publish, &ack] {
                    client.post(line);
                }
                "COMMIT".to_owned()
            }
        };
        self.note(Response::Acked);
        let reply = self.connection.client.request(&request).await?;
        match reply.error.as_deref() {
            // Only the native protocols confirm that a plain ack is on disk.
            None if is_amqp && style == Style::Confirms => {}
            None => self.note(Response::Committed),
            // The job has been canceled.
            Some("not-open") => {}
            Some(_) if reply.is_interrupted() || is_amqp => return Err(Lost),
            Some("queue-full" | "memory-alarm" | "disk-full") => return self.postpone().await,
            Some(error) => {
                trace::fail(Rule::Equality, &format!("{request} has failed with {error}"))
            }
        }
        if style == Style::Commits && reply.is_ok() {
            trace::reach(Feature::Transactions);
        }
        Ok(())
    }

    /// Returns a job whose output has found no capacity.
    async fn postpone(&mut self) -> Result<(), Lost> {
        if self.is_amqp() {
            // AMQP has no snooze, but a clean close fails no attempt either.
            self.note(Response::Postponed);
            sleep_ms(POSTPONE_MS).await;
            self.connection.client.quit().await?;
            return Err(Lost);
        }
        self.settle("NACK", &format!(" snooze:{POSTPONE_MS}"), Response::Postponed).await
    }
}

/// Consumes the outputs until all work is done.
pub(super) async fn collect(app: &App<'_>) {
    let words = format!("queue:{} credit:1", app.script.output);
    let note = |attempt: Attempt| {
        app.ledger
            .borrow_mut()
            .outputs
            .entry(attempt.delivery.body.clone())
            .or_default()
            .push(attempt);
    };
    let (mut is_done, mut stalls) = (false, app.stage.world.stalled_consumers.subscribe());
    while !is_done {
        let mut connection =
            Connection::subscribe(app, app.script.collector, "collector", &words).await;
        is_done = loop {
            match connection.next().await {
                Ok(Some(attempt)) => {
                    drop(stalls.wait_for(|it| *it == 0).await);
                    sleep_ms(below(20)).await;
                    connection.client.post(&format!("ACK msg_id:{}", attempt.delivery.handle));
                    note(Attempt { response: Response::Acked, ..attempt });
                }
                end => break end.is_ok(),
            }
        };
        connection.close(is_done).await.into_iter().for_each(note);
    }
}
