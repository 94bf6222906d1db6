//! The former names of methods, kept so that existing programs compile.

use super::Session;
use courant_engine::{Lease, MessageId, Refusal, Selector, Verdict};

impl Session {
    #[doc(hidden)]
    #[deprecated(note = "use `grant_prefix`")]
    pub fn give_name(&mut self, name: &str) {
        self.grant_prefix(name);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `settle_with_reason`")]
    pub fn settle_saying(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        self.settle_with_reason(verdicts, results);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `enforce_memory_limit`")]
    pub fn look_at_memory(&mut self, carried: usize) -> bool {
        self.enforce_memory_limit(carried)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `settle_in_with_reason`")]
    pub async fn settle_in_saying(
        &mut self,
        queue: &str,
        messages: &[(MessageId, Option<Lease>)],
        verdict: (Verdict, &str),
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        self.settle_in_with_reason(queue, messages, verdict).await
    }
}
