//! The status, the cancellation and the stored result of a job.

use std::sync::atomic::Ordering;
use std::time::Duration;

use courant_wire::MessageId;
use courant_wire::admin::{
    Answer, KEY_PREFIX, MessageStatus, RESULT_BYTES_MAX, RESULTS_SUFFIX, Request,
};
use courant_wire::binary::{Property, Retry};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::handler::{Job, JobError, Reject};
use super::outputs::Outputs;
use crate::payload::{CodecError, decode};
use crate::{Client, Destination, NewMessage, QueueSettings, RequestError, Transaction};

/// The pause before [`Job::complete`] checks again for the redelivery of its job.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The reason that [`Client::result`] has no result to return.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResultError {
    /// The job has ended without a stored result, or is unknown.
    #[error("the job has no result; its state is {}", .0.state)]
    NoResult(Box<MessageStatus>),
    /// A request has failed, or the job did not end in time.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The result does not have the requested type.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

/// Identifies a job. A [`MessageId`] converts into it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobRef {
    /// The job that was confirmed with this ID.
    Id(MessageId),
    /// The newest job that was published with this [`NewMessage::dedup_key`]. If several queues
    /// have the key, the request fails with the error `ambiguous`.
    Key(String),
}

impl From<MessageId> for JobRef {
    fn from(id: MessageId) -> Self {
        Self::Id(id)
    }
}

impl JobRef {
    /// Returns the `id` of a request.
    fn encode(job: impl Into<Self>) -> String {
        let job: Self = job.into();
        match job {
            Self::Id(id) => id.to_string(),
            Self::Key(key) => format!("{KEY_PREFIX}{key}"),
        }
    }
}

impl Client {
    /// Returns the state of a job, its recent events and the details of its failed attempts.
    pub async fn job_status(&self, job: impl Into<JobRef>) -> Result<MessageStatus, RequestError> {
        status(self, JobRef::encode(job), None, false).await
    }

    /// Deletes a job, and returns false if it was in no queue. This frees its deduplication key.
    /// A worker that is running the job cancels its handler.
    pub async fn cancel(&self, job: impl Into<JobRef>) -> Result<bool, RequestError> {
        let answer = self.admin(Request::Cancel { id: JobRef::encode(job), queue: None }).await?;
        Ok(matches!(answer, Answer::Count { messages: 1.. }))
    }

    /// Waits for the value that a handler passes to [`Job::complete`], and decodes it like
    /// [`Message::data`](crate::Message::data). The wait survives a lost connection.
    pub async fn result<T: DeserializeOwned>(
        &self,
        job: impl Into<JobRef>,
        timeout: Duration,
    ) -> Result<T, ResultError> {
        let (mut id, mut has_met_alarm) = (JobRef::encode(job), false);
        let poll = async {
            let mut pause = Duration::from_millis(20);
            loop {
                let turn = self.result_polls().acquire().await;
                let polled = status(self, id.clone(), None, true).await;
                match polled {
                    Ok(it) if it.is_pending() && it.result.is_none() => {
                        // After its deduplication window, a key costs the broker a scan.
                        if id.starts_with(KEY_PREFIX)
                            && let Some(copy) = it.copies.first()
                        {
                            id.clone_from(&copy.first_id);
                        }
                        if it.alarm {
                            has_met_alarm = true;
                            Outputs::note_alarm_wait();
                        }
                    }
                    Err(RequestError::Refused(it)) if it.retry == Retry::Later => {}
                    Err(RequestError::Unknown | RequestError::TimedOut) => {}
                    ended => return ended,
                }
                drop(turn);
                sleep(pause).await;
                pause = Duration::from_secs(1).min(pause * 2);
            }
        };
        let polled = tokio::time::timeout(timeout, poll).await;
        if polled.is_err() && has_met_alarm {
            Outputs::note_trouble();
        }
        let mut status = polled.or(Err(RequestError::TimedOut))??;
        let result = status.result.take().ok_or_else(|| ResultError::NoResult(Box::new(status)))?;
        Ok(decode(result.listed.message.content_type.as_deref(), &result.listed.message.payload)?)
    }
}

impl Job {
    /// Acks the job and stores a result of up to 1 MiB for [`Client::result`], in one transaction.
    /// The worker then ignores what the handler returns.
    ///
    /// The result goes to the queue `QUEUE/results`, which is created with a TTL of 24 hours. After
    /// a lost connection, this waits until the worker receives the job again.
    pub async fn complete(&self, result: impl Into<NewMessage>) -> Result<(), JobError> {
        let (client, result) = (&self.origin.client, result.into());
        if result.body().len() > RESULT_BYTES_MAX {
            return Err(Reject::new("the result exceeds the limit of 1 MiB").into());
        }
        let may_retry = || !self.is_cancelled() && !client.current_status().is_closed;
        loop {
            let epoch = self.current_epoch();
            let (done, is_unknown) = (self.commit(result.clone()).await, self.may_have_result());
            match done {
                Err(_) if epoch != client.epoch() && may_retry() => sleep(RETRY_AFTER).await,
                Err(_) if is_unknown && !may_retry() => return Err(RequestError::Unknown.into()),
                Ok(false) if !is_unknown => return Err("the job is no longer in its queue".into()),
                Err(error) => return Err(error),
                Ok(_) => {
                    self.set_may_have_result(false);
                    self.set_complete(true);
                    return Ok(());
                }
            }
        }
    }

    /// Returns false if the job has left its queue.
    async fn commit(&self, result: NewMessage) -> Result<bool, JobError> {
        let client = &self.origin.client;
        let (id, queue) = self.id().zip(self.queue()).ok_or("a result requires a named queue")?;
        let copies = status(client, id.to_string(), Some(queue), false).await?.copies;
        let copy = copies.into_iter().find(|it| it.listed.state != "retained");
        let Some(first_id) = copy.map(|it| it.first_id) else { return Ok(false) };
        if self.current_epoch() != client.epoch() {
            return Err("the connection was lost, and the job has not been redelivered".into());
        }
        let (name, mut both) = (format!("{queue}{RESULTS_SUFFIX}"), Transaction::new());
        let result = result.with(Property::CorrelationId(first_id.as_bytes()));
        both.publish(&Destination::queue(&name)?, result)?;
        both.ack(self);
        if !self.origin.no_declare.load(Ordering::Relaxed) {
            // An existing queue can have other settings. If it is missing, the commit reports that.
            let settings = QueueSettings::new().message_ttl(Duration::from_hours(24));
            match client.declare_queue(&name, settings.set("dead_letter", "none")).await {
                Err(RequestError::Refused(it)) if it.retry != Retry::Later => {
                    self.origin.no_declare.store(it.name == "not-allowed", Ordering::Relaxed);
                }
                declared => drop(declared?),
            }
        }
        self.set_complete(true);
        // The handler can drop this future before the reply.
        let was_unknown = self.set_may_have_result(true);
        let done = client.commit(both).await;
        self.origin.no_declare.fetch_and(done.is_ok(), Ordering::Relaxed);
        self.set_complete(done.is_ok());
        self.set_may_have_result(was_unknown || matches!(done, Err(RequestError::Unknown)));
        Ok(done.map(|_| true)?)
    }
}

async fn status(
    client: &Client,
    id: String,
    queue: Option<&str>,
    result: bool,
) -> Result<MessageStatus, RequestError> {
    let queue = queue.map(str::to_owned);
    match client.admin(Request::MessageStatus { id, queue, result }).await? {
        Answer::MessageStatus(status) => Ok(*status),
        _ => Err(RequestError::UnexpectedAnswer),
    }
}
