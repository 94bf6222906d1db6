//! Runs the workloads of `crates/load` against Courant, over either native protocol.

use anyhow::{Context, Result, ensure};
use courant_load::answered::{self, AnsweredLoad, AnsweredRun};
use courant_load::courant::{Control, Door, Place, Queue, QueueOptions, Topic};
use courant_load::latency::{self, LatencyLoad, LatencyRun};
use courant_load::live::{self, LiveLoad};
use courant_load::watch::Watch;

use crate::rivals::cost::{Costs, Meter};
use crate::rivals::server::Server;

/// Messages that a publisher of a durable queue has unconfirmed.
pub const UNCONFIRMED: u64 = 1000;

/// A broker of its own, and how it is spoken to.
pub struct Own<'a> {
    server: &'a Server,
    control: Control,
    door: Door,
}

impl<'a> Own<'a> {
    /// Begins a session beside the loads.
    pub fn new(server: &'a Server, door: Door) -> Result<Own<'a>> {
        Ok(Own { server, control: Control::open(server)?, door })
    }

    fn counter(&self, name: &str) -> Result<u64> {
        self.control.ask("STATS")?.number(name).with_context(|| format!("STATS has no {name}"))
    }

    fn place(&self) -> Place<'_> {
        let Own { server, control, door } = self;
        Place { access: *server, control, door: *door, name: "bench" }
    }

    /// The live path; what the broker counts has to be what arrived.
    pub fn live(&self, load: &LiveLoad) -> Result<Costs> {
        let topic = Topic::declare(self.place())?;
        let counted = || -> Result<(u64, u64)> {
            let slow = self.counter("live_dropped_slow")?;
            Ok((self.counter("live_delivered")?, slow + self.counter("live_dropped_crowded")?))
        };
        let (delivered, dropped) = counted()?;
        let mut meter = Meter::new(self.server);
        let ran = live::run(&topic, load, &Watch::default(), &mut || meter.read());
        // The broker counts a run of messages just after it has written them.
        std::thread::sleep(std::time::Duration::from_millis(50));
        let (delivered_now, dropped_now) = counted()?;
        let dropped = dropped_now - dropped;
        let ran = ran.with_context(|| format!("{dropped} messages were dropped"))?;
        let delivered = delivered_now - delivered;
        ensure!(
            (delivered, dropped) == (ran.messages, 0),
            "{} messages arrived; the broker counted {delivered}, and {dropped} dropped",
            ran.messages
        );
        meter.costs(&ran)
    }

    /// The live path at a steady rate.
    pub fn latency(&self, load: &LatencyLoad) -> Result<(LatencyRun, Costs)> {
        let topic = Topic::declare(self.place())?;
        let mut meter = Meter::new(self.server);
        let run = latency::run(&topic, load, &Watch::default(), &mut || meter.read())?;
        let costs = meter.costs(&run.ran)?;
        Ok((run, costs))
    }

    /// A durable queue.
    pub fn durable(&self, load: &AnsweredLoad) -> Result<(AnsweredRun, Costs)> {
        let queue = Queue::declare(self.place(), QueueOptions::new(true))?;
        let mut meter = Meter::new(self.server);
        let run = answered::run(&queue, load, &Watch::default(), &mut || meter.read())?;
        let costs = meter.costs(&run.ran)?;
        Ok((run, costs))
    }
}

/// One publisher, one consumer, as fast as it goes.
#[must_use]
pub fn durable_load(time: std::time::Duration) -> AnsweredLoad {
    AnsweredLoad {
        publishers: 1,
        consumers: 1,
        body_bytes: 256,
        is_confirmed: true,
        window: UNCONFIRMED,
        rate: None,
        time,
    }
}
