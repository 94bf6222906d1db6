//! The former names of methods, kept so that existing programs compile.

use crate::delivery::{Selector, Verdict};
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::refusal::Refusal;

impl Engine {
    #[doc(hidden)]
    #[deprecated(note = "use `grant_prefix`")]
    pub fn give_name(&mut self, session: SessionId, name: &str) {
        self.grant_prefix(session, name);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `settle_with_reason`")]
    pub fn settle_saying(
        &mut self,
        session: SessionId,
        selector: Selector,
        verdict: (Verdict, &str),
        now_ms: u64,
        effects: &mut Effects,
    ) -> Result<u32, Refusal> {
        self.settle_with_reason(session, selector, verdict, now_ms, effects)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `drop_overflow`")]
    pub fn shed(&mut self, now_ms: u64, effects: &mut Effects) -> bool {
        self.drop_overflow(now_ms, effects)
    }
}
