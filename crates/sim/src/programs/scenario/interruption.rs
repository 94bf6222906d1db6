//! Changes the leader of a shard in the middle of a named call.

use std::time::Duration;

use courant::testing::{Moment, interrupt_calls};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::host::sleep_ms;
use crate::rules::{PATIENCE_MS, Rule};
use crate::trace;
use crate::world::World;
use crate::world::faults::{Fault, FaultKind};

/// How long a call that has run is given to be committed.
const COMMIT_MS: u64 = 300;

/// The call that will be stopped, and the way to report its shard.
static WANTED: Mutex<Option<(String, Moment, oneshot::Sender<u16>)>> = Mutex::new(None);

fn stops(name: &str, shard: u16, moment: Moment) -> bool {
    let wanted = WANTED.lock().take_if(|it| it.0 == name && it.1 == moment);
    wanted.is_some_and(|(.., arrived)| arrived.send(shard).is_ok())
}

/// Stops the next call with this name. The result changes the leader, and waits for the next one.
pub(super) fn start(
    world: &'static World,
    name: String,
    moment: Moment,
) -> impl Future<Output = ()> + use<> {
    interrupt_calls(stops);
    let (sender, arrived) = oneshot::channel();
    *WANTED.lock() = Some((name.clone(), moment, sender));
    async move {
        let arrived = tokio::time::timeout(Duration::from_millis(PATIENCE_MS), arrived).await;
        let Ok(Ok(shard)) = arrived else {
            trace::fail(Rule::Liveness, &format!("no leader has received the call {name}"))
        };
        trace::line("FAULT", format_args!("{name} stops at shard {shard}: {moment:?}"));
        if moment == Moment::AfterRun {
            sleep_ms(COMMIT_MS).await;
        }
        world.inject(&[Fault { shard, ..Fault::now(FaultKind::LostReply, 1) }], || true).await;
    }
}
