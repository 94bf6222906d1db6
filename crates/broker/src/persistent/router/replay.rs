//! Runs the steps that send the retained messages, here or on the leader.
//!
//! A home makes one call for each step, because a call delays the later requests of its link. The
//! client may be unable to read on until those have run.

use crate::delivery::outlet::{LiveFormat, Tag};
use crate::persistent::Persistent;
use crate::persistent::link_end::{ContinueReplay, StartReplay};
use crate::persistent::replay::{Replay, ReplayStart, Step, await_reader};
use crate::session::Session;
use courant_engine::Refusal;
use std::sync::Arc;

/// The most times that a slow subscriber is sent the values that have changed meanwhile.
const PASSES_MAX: u32 = 8;

#[doc(hidden)]
impl Persistent {
    /// Call this after the subscriptions exist. Later values reach them like any other message.
    pub async fn replay_start(&self, session: &mut Session) -> Result<ReplayStart, Refusal> {
        if session.is_at_home() {
            return session.router.send_to_leader(&StartReplay).await?;
        }
        let retained = self.retained().await?;
        let _frozen = retained.freeze().await;
        Ok(ReplayStart { version: retained.version(), dropped: session.live_dropped() })
    }

    /// Sends the retained messages. `format` encodes those that do not go through the queue, and
    /// finds their topic in the `MqttExtension`. `tag` must be unused.
    pub async fn replay(
        &self,
        session: &mut Session,
        replay: Replay<'_>,
        tag: Tag,
        format: Arc<dyn LiveFormat>,
    ) -> Result<(), Refusal> {
        let link = session.router.link_of_home().cloned();
        link.as_ref().inspect(|it| it.set_format(tag, Some(Arc::clone(&format))));
        let mut step = Step { replay, newer_than: 0, after: String::new() };
        for _ in 0..PASSES_MAX {
            loop {
                let next = match link {
                    Some(_) => {
                        session
                            .router
                            .send_to_leader(&ContinueReplay { step: step.clone(), tag })
                            .await??
                    }
                    None => step.run(self.retained().await?, session, &*format).await?,
                };
                let Some(after) = next else { break };
                step.after = after;
                await_reader(session).await?;
            }
            // A client that was slow has missed changes of the topics that it already had.
            let (before, start) = (step.replay.start, self.replay_start(session).await?);
            if start.dropped <= before.dropped {
                break;
            }
            let replay = Replay { start, ..replay };
            step = Step { replay, newer_than: before.version, after: String::new() };
        }
        link.inspect(|it| it.set_format(tag, None));
        Ok(())
    }
}
