//! The calls that change, read and run a schedule on the shard that owns its name.

use super::{Definition, Missed, ScheduleChange, message_of, outgoing};
use crate::error::Refused;
use crate::message::destination::Destination;
use crate::message::envelope;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::transaction::{Run, With};
use courant_engine::{Name, Refusal};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::sync::Arc;

/// A [`ScheduleChange`] for another shard.
#[derive(Serialize, Deserialize)]
pub(crate) struct SentChange<'a> {
    #[serde(borrow)]
    cron: Option<&'a str>,
    #[serde(borrow)]
    zone: Option<&'a str>,
    missed: Option<Missed>,
    paused: Option<bool>,
    #[serde(borrow)]
    to: Option<Destination<'a>>,
    ttl_ms: Option<u64>,
    /// The envelope and the payload.
    message: Option<ByteBuf>,
}

impl<'a> From<&ScheduleChange<'a>> for SentChange<'a> {
    fn from(change: &ScheduleChange<'a>) -> Self {
        let ScheduleChange { cron, zone, missed, paused, to, ttl_ms, message } = *change;
        let message = message.map(|(properties, payload)| {
            let mut body = Vec::new();
            envelope::encode(&mut body, (b"", b""), b"", properties);
            body.extend_from_slice(payload);
            ByteBuf::from(body)
        });
        Self { cron, zone, missed, paused, to, ttl_ms, message }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SetSchedule<'a> {
    pub(crate) name: &'a str,
    #[serde(borrow)]
    pub(crate) change: SentChange<'a>,
}

impl Call for SetSchedule<'_> {
    const NAME: &'static str = "set_schedule_at";
    type Reply = Result<(), Refused>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { name, change } = self;
        let SentChange { cron, zone, missed, paused, to, ttl_ms, message: body } = change;
        let envelope = body.as_ref().and_then(|it| envelope::decode(it));
        let mut headers = Vec::new();
        let encoded = envelope.map_or(&b""[..], |it| it.properties);
        let properties = envelope::decode_properties(encoded, &mut headers);
        let message = envelope.map(|it| (&properties, it.payload));
        let change = ScheduleChange { cron, zone, missed, paused, to, ttl_ms, message };
        session.store_schedule(name, &change).await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadScheduleMessage<'a> {
    pub(crate) name: &'a str,
}

impl Call for ReadScheduleMessage<'_> {
    const NAME: &'static str = "schedule_message_at";
    type Reply = Result<ByteBuf, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { name } = self;
        session.shard.lock().engine.namespace_for(session.id, name)?;
        let (_, schedule) = session.schedule(name)?.ok_or(Refusal::NoSuchSchedule)?;
        session.template_of(&schedule).await.map(ByteBuf::from)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct EndSchedule<'a> {
    pub(crate) name: &'a str,
}

impl Call for EndSchedule<'_> {
    const NAME: &'static str = "end_schedule_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::MissingIsDone
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { name } = self;
        let _change = Arc::clone(&session.shard.schedule_changes).read_owned().await;
        let id = session.id;
        session
            .write_records(|engine, _| Ok([engine.admit_schedule_end(id, name)?]))
            .await
            .map(drop)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RunSchedule<'a> {
    pub(crate) name: &'a str,
}

impl Call for RunSchedule<'_> {
    const NAME: &'static str = "run_schedule_at";
    type Reply = Result<(), Refused>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.name)
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { name } = self;
        let about = |refusal| Refused::about(refusal, name);
        let there = session.schedule(name).map_err(about)?;
        let to = there.as_ref().and_then(|(_, schedule)| Definition::read(&schedule.definition));
        if to.is_none_or(|it| session.may_publish(it.to()).is_err()) {
            // An error must not reveal the schedule or its destination.
            let engine = &session.shard.lock().engine;
            if !engine.sees_schedule(session.id, name) {
                engine.namespace_for(session.id, name).map_err(about)?;
            }
        }
        let (namespace, schedule) = there.ok_or_else(|| about(Refusal::NoSuchSchedule))?;
        let definition = Definition::read(&schedule.definition);
        let definition = definition.ok_or_else(|| about(Refusal::NoSuchSchedule))?;
        let body = session.template_of(&schedule).await.map_err(about)?;
        let name = Name::new(name.as_bytes()).map_err(|_| about(Refusal::BadName))?;
        let run = Run { namespace, name, done_ms: 0, ran_ms: session.shard.clock.wall_ms() };
        let done = session.run_now(&definition, &body, run).await;
        done.map_err(|refusal| Refused::about(refusal, &definition.name))
    }
}

impl ShardSession {
    /// Does the work of [`Self::run_now`] on a broker without other shards.
    pub(super) async fn run_alone(
        &mut self,
        definition: &Definition,
        body: &[u8],
        run: Run,
    ) -> Result<(), Refusal> {
        let to = self.destination(definition.to());
        let (mut headers, times) = (Vec::new(), (run.ran_ms, self.now_ms()));
        let (properties, payload) = message_of(body, definition, times, &mut headers);
        let outgoing = outgoing(to, &properties, payload);
        let done = self.publish_with(&[outgoing], With::Run(run)).await;
        done.map_err(|undone| undone.refusal)?;
        self.outbox.committed(self.last_ticket).await
    }
}
