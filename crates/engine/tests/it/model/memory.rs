//! Queues with a memory: what was handled and is kept is delivered again, in them or in a fork.

use super::queue::State;
use super::rig::Rig;
use crate::log::Fact;
use courant_engine::{QueueId, Refusal, SessionId, Since};

impl Rig {
    /// A queue by its place, and a message of it.
    fn some_message(&self, queue: u8, which: u16) -> Option<(QueueId, u64)> {
        let all: Vec<_> = self.oracle.queues.values().collect();
        let queue = all.get(usize::from(queue) % all.len().max(1))?;
        let seqs: Vec<u64> = queue.messages.keys().copied().collect();
        Some((queue.id, seqs.get(usize::from(which) % seqs.len().max(1)).copied().unwrap_or(0)))
    }

    fn since(&self, id: QueueId, seq: u64, which: u16) -> Since {
        match which % 3 {
            0 => Since::Beginning,
            1 => Since::Message(seq),
            _ => Since::Time(self.oracle.queues[&id].messages.get(&seq).map_or(1, |message| {
                // What is kept of a message that came before its queue kept any is not known.
                message.has.admitted_ms
            })),
        }
    }

    fn ask_until_there<T>(
        &mut self,
        ask: impl Fn(&mut Self) -> Result<Option<T>, Refusal>,
    ) -> Result<T, Refusal> {
        loop {
            if let Some(done) = ask(self)? {
                return Ok(done);
            }
            self.shelf.note_wanted(&mut self.effects.wanted);
            assert!(self.bring(usize::MAX), "what is wanted comes");
        }
    }

    pub(crate) fn rewind(&mut self, session: u8, queue: u8, which: u16) {
        let Some(session) = self.session(session) else { return };
        let Some((id, seq)) = self.some_message(queue, which) else { return };
        let (name, since) = (self.oracle.queues[&id].name.clone(), self.since(id, seq, which));
        if self.oracle.queues[&id].namespace != self.oracle.sessions[&session].namespace {
            return;
        }
        // What was handled before is in the log before.
        self.write_settles();
        self.commit(usize::MAX);
        if !self.oracle.queues.contains_key(&id) {
            // It was on its way out.
            return;
        }
        let admitted = self.ask_until_there(|rig| {
            rig.engine.admit_rewind(session, (&name, since), &mut rig.effects)
        });
        let is_kept = self.oracle.queues[&id].policies.retains();
        match admitted {
            Ok((count, record)) => {
                let fact = Fact::of(&record);
                let Fact::Rewound { queue, first, below } = fact else { panic!("{fact:?}") };
                assert!(is_kept && queue == id, "{name}");
                assert!(which % 3 != 1 || first == seq, "{first} instead of {seq}");
                let all = &self.oracle.queues[&id].messages;
                let range = if first < below { first..below } else { 0..0 };
                let kept = all.range(range).filter(|(_, m)| m.state == State::Retained).count();
                assert_eq!(count, kept as u64);
                self.append(fact);
                self.commit(usize::MAX);
                self.count("messages rewound", count);
            }
            Err(refusal) => self.expect_refusal(refusal, (session, id), is_kept),
        }
    }

    fn expect_refusal(&mut self, refusal: Refusal, (session, id): (SessionId, QueueId), may: bool) {
        let queue = &self.oracle.queues[&id];
        let is_foreign = queue.owner.is_some_and(|owner| owner != session) || queue.is_going;
        assert!(!may || is_foreign, "{refusal} for {id:?}");
        self.count(refusal.name(), 1);
    }

    pub(crate) fn fork(&mut self, session: u8, (queue, which): (u8, u16), name: u8) {
        let Some(session) = self.session(session) else { return };
        let Some((id, seq)) = self.some_message(queue, which) else { return };
        let (source, since) = (self.oracle.queues[&id].name.clone(), self.since(id, seq, which));
        if self.oracle.queues[&id].namespace != self.oracle.sessions[&session].namespace {
            return;
        }
        // A fork gets a damaged message whose settle is not applied yet, and parks it whenever it
        // reads its chunk: the model does not know when that is.
        if self.oracle.queues[&id].messages.keys().any(|seq| self.damaged.contains(seq)) {
            return;
        }
        let fork = self.queue_name(name);
        let admitted = self.ask_until_there(|rig| {
            rig.engine.admit_fork(session, (&source, since), &fork, &mut rig.effects)
        });
        // Who may make a queue is looked at with the other requests.
        let Ok([declared, forked]) = admitted else { return };
        let (declared, forked) = (Fact::of(&declared), Fact::of(&forked));
        let Fact::Forked { to, first, .. } = forked else { panic!("{forked:?}") };
        self.shelf.forks.insert(to);
        let copied = self.oracle.queues[&id].messages.range(first..).count();
        self.append(declared);
        self.append(forked);
        self.commit(usize::MAX);
        self.count("messages forked", copied as u64);
    }
}
