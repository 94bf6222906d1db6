//! Benchmarks the engine without the WAL or codecs: publish → ready → deliver → ack, in batches.
//!
//! The durable variant applies the record of each message and the ack records at the end of each
//! batch, as the WAL thread would.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use courant_engine::record::Targets;
use courant_engine::{
    Admission, Cause, Conditions, Effects, Engine, ExchangeId, Handle, Principal, Publish, QueueId,
    QueueOptions, Record, Route, Selector, SessionId, SubscribeOptions, Topology, Verdict,
};

/// Messages of one batch.
pub const BATCH: u32 = 64;

/// One record of settles: queue, cause, ranges of numbers.
type Settles = (QueueId, Cause, Vec<(u64, u64)>);

/// An engine with a queue and a subscription.
#[derive(Debug)]
pub struct EngineLoad {
    engine: Engine,
    effects: Effects,
    session: SessionId,
    route: Route,
    is_durable: bool,
    body_bytes: u32,
    /// The records of one batch's settles: applied once the engine is free.
    settles: Vec<Settles>,
}

impl EngineLoad {
    /// Sets the stage.
    pub fn new(is_durable: bool, body_bytes: u32) -> Result<EngineLoad> {
        let mut engine = Engine::default();
        let mut effects = Effects::default();
        engine.apply(&engine.opening(), &mut effects);
        let session = engine.attach("/", Arc::new(Principal::unrestricted("bench")))?;
        let options = QueueOptions { durable: is_durable, ..QueueOptions::default() };
        let request = Topology::DeclareQueue("q", options);
        if let Admission::Log(record) = engine.admit_topology(session, request, &mut effects)? {
            engine.apply(&record, &mut effects);
        }
        let queue = engine.queues().first().context("no queue")?.1;
        engine.subscribe(session, queue, SubscribeOptions::default())?;
        let route = engine.resolve(session, Publish::Queue("q"))?;
        let settles = Vec::new();
        Ok(EngineLoad { engine, effects, session, route, is_durable, body_bytes, settles })
    }

    /// Sends one batch all the way.
    pub fn batch(&mut self) -> Result<()> {
        self.effects.clear();
        for _ in 0..BATCH {
            let seq = self.engine.admit(self.body_bytes)?;
            if self.is_durable {
                let targets = Targets::new(&self.route.durable).context("bad targets")?;
                let (size, exchange) = (self.body_bytes, ExchangeId::DEFAULT);
                let conditions = Conditions::default();
                let record =
                    Record::Published { seq, size, conditions, exchange, targets, origin: None };
                self.engine.apply(&record, &mut self.effects);
            } else {
                let conditions = Conditions::default();
                self.engine.place(seq, self.body_bytes, conditions, &self.route.transient);
            }
        }
        self.engine.dispatch(0, &mut self.effects);
        let deliveries = std::mem::take(&mut self.effects.deliveries);
        let mut settled = 0;
        for delivery in &deliveries {
            let handle = Handle { seq: delivery.seq, lease: delivery.lease };
            let (selector, effects) = (Selector::One(handle), &mut self.effects);
            settled += self.engine.settle(self.session, selector, Verdict::Ack, 0, effects)?;
        }
        ensure!(settled == BATCH, "{settled} of a batch were settled");
        self.effects.deliveries = deliveries;
        if self.is_durable {
            self.write_settles();
        }
        Ok(())
    }

    fn write_settles(&mut self) {
        let settles = &mut self.settles;
        self.engine.write_settles(|_, record| {
            if let Record::Settled { queue, cause, ranges } = *record {
                settles.push((queue, cause, ranges.to_vec()));
            }
        });
        for (queue, cause, ranges) in self.settles.drain(..) {
            let record = Record::Settled { queue, cause, ranges: &ranges };
            self.engine.apply(&record, &mut self.effects);
        }
    }
}
