//! The timers of group commit.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use courant_storage::pipeline::{Pipeline, PipelineOptions, Sink};
use courant_storage::{
    Batch, FrameMeta, LaneId, Listener, OpenBatch, Poison, Purpose, Seq, Ticket, Urgency, kind,
};

/// Each write waits until the test has received from the channel twice.
struct Paced(mpsc::SyncSender<()>);

impl Sink for Paced {
    fn write(&mut self, _: &mut OpenBatch) -> Result<(), Poison> {
        let _ = (self.0.send(()), self.0.send(()));
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Poison> {
        Ok(())
    }

    fn committed(&mut self, _: &[Arc<Batch>]) {}

    fn seal(&mut self, _: bool) -> Result<(), Poison> {
        Ok(())
    }
}

struct Ignored;

impl Listener for Ignored {
    fn poisoned(&self, _: &Poison) {}
}

#[test]
fn a_steady_stream_of_acks_does_not_postpone_their_sync() {
    let pipeline = Pipeline::unbounded(PipelineOptions {
        in_flight_bytes_max: 1 << 20,
        cache_bytes_max: 1 << 20,
        write_delay: Duration::from_millis(5),
        sync_delay: Duration::from_millis(50),
        seal_delay: Duration::from_millis(50),
    });
    let (sender, writes) = mpsc::sync_channel(0);
    pipeline.start(Paced(sender), Arc::new(Ignored)).unwrap();
    let append = |seq| {
        let meta = FrameMeta {
            kind: kind::CALLERS_FIRST,
            version: 0,
            critical: false,
            lane: LaneId(0),
            seq: Seq(seq),
            term: 1,
        };
        let fill = &mut |open: &mut OpenBatch| _ = open.push(meta, &[b"ack"], &[]);
        pipeline.append(Urgency::Soon, Purpose::Upkeep, fill).unwrap();
    };
    append(1);
    for seq in 2..=15 {
        writes.recv().unwrap();
        append(seq);
        writes.recv().unwrap();
    }
    assert!(pipeline.committed() > Ticket(0));
}
