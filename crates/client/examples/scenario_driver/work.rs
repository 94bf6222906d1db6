//! Runs a worker whose handler performs the actions of a scenario.

use std::sync::Arc;

use courant_client::{
    BufferOptions, Client, CodecError, FromJob, Handler, Job, JobError, NewMessage, Next, Reject,
    Snooze, Transaction, Worker, shutdown_signal,
};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::{count, destination, duration, message, set};

/// A decoded message, as the `started` event reports it.
struct Described(Value);

impl FromJob for Described {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        message::describe(job).map(Self)
    }
}

/// Reports that the handler's future was dropped while it slept.
struct Sleeping {
    is_over: bool,
}

impl Drop for Sleeping {
    fn drop(&mut self) {
        if !self.is_over {
            println!("{}", json!({ "event": "cancelled" }));
        }
    }
}

pub(crate) async fn run(client: &Client, command: &Value) -> Result<(), Failure> {
    let mut worker = client.worker(&destination(&command["from"])?);
    worker = set(worker, command["subscriber"].as_str(), Worker::subscriber);
    worker = set(worker, count(&command["concurrency"]), Worker::concurrency);
    worker = set(worker, count(&command["buffer"]), Worker::buffer);
    worker = set(worker, duration(&command["lease_ms"]), Worker::lease);
    worker = set(worker, duration(&command["timeout_ms"]), Worker::timeout);
    worker = set(worker, duration(&command["grace_ms"]), Worker::grace);
    let actions = Arc::new(command["actions"].as_array().cloned().unwrap_or_default());
    let client = client.clone();
    let handler = async move |Described(message): Described, job: Job| {
        println!("{}", json!({ "event": "started", "message": message }));
        if let Some(action) = actions.get(usize::from(job.attempt()) - 1).or(actions.last()) {
            perform(&client, &job, action).await?;
        }
        println!("{}", json!({ "event": "finished" }));
        Ok(())
    };
    let layers = command["middleware"].as_array().cloned().unwrap_or_default();
    let handler = handler.with_middleware(async move |job, next| {
        let wrap = |next, layer| Box::pin(apply(layer, job.clone(), next)) as Next;
        layers.into_iter().rev().fold(next, wrap).await
    });
    Ok(worker.until(shutdown_signal().map_err(Failure::config)?).run(handler).await?)
}

async fn apply(layer: Value, job: Job, next: Next) -> Result<(), JobError> {
    if layer["skip_on"].as_str().is_some_and(|text| job.payload() == text) {
        return Ok(());
    }
    let name = layer["name"].as_str().unwrap_or_default();
    next.await.map_err(|error| Reject::new(format!("{name}: {error}")).into())
}

async fn perform(client: &Client, job: &Job, action: &Value) -> Result<(), JobError> {
    let _unawaited = match action["detach"].as_str() {
        Some(to) => Some(client.send(&to.parse()?, NewMessage::text("detached")).await?),
        None => None,
    };
    if action["crash_on"].as_str().is_some_and(|text| job.payload() == text) {
        std::process::exit(1);
    }
    if let Some(time) = duration(&action["sleep_ms"]) {
        let mut sleeping = Sleeping { is_over: false };
        tokio::time::sleep(time).await;
        sleeping.is_over = true;
        drop(sleeping);
    }
    if let Some(time) = duration(&action["block_ms"]) {
        std::thread::sleep(time);
    }
    if let Some(to) = action["forward"].as_str() {
        client.publish(&to.parse()?, NewMessage::text("forwarded")).await?;
    }
    if let Some(id) = action["result"].as_str() {
        let id = courant_client::Handle::parse(id.as_bytes()).map_err(|it| it.to_string())?.id;
        client.result::<Value>(id, std::time::Duration::from_secs(2)).await?;
    }
    if let Some(to) = action["enqueue"].as_str() {
        let publisher = client.buffered_publisher(BufferOptions::new()).await?;
        publisher.publish(&to.parse()?, NewMessage::text("enqueued")).await?;
    }
    if let Some(to) = action["commit"].as_str() {
        let mut transaction = Transaction::new();
        transaction.publish(&to.parse()?, NewMessage::text("committed"))?;
        transaction.ack(job);
        client.commit(transaction).await?;
    }
    if let Some(text) = action["reply"].as_str() {
        job.reply(NewMessage::text(text)).await?;
    }
    if let Some(value) = action.get("complete") {
        job.complete(NewMessage::json(value)?).await?;
    }
    if let Some(reason) = action["fail"].as_str() {
        return Err(reason.into());
    }
    if let Some(reason) = action["reject"].as_str() {
        return Err(Reject::new(reason).into());
    }
    duration(&action["snooze_ms"]).map_or(Ok(()), |time| Err(Snooze(time).into()))
}
