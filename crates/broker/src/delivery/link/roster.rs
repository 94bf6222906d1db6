//! The homes that a leader serves, and the roll call that tells whether they are still there.

use super::frame::{Writer, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The homes of one term, by ID. Those of release 0.4.0 answer no roll call, and are left out.
#[derive(Default)]
pub(crate) struct Roster(watch::Sender<BTreeMap<u64, Member>>);

struct Member {
    writer: Arc<Writer>,
    /// The numbers of the last roll call that the home has been sent, and that it has answered.
    asked: u64,
    answered: u64,
}

impl Roster {
    pub(crate) fn add(&self, home: u64, writer: Arc<Writer>) {
        self.0.send_modify(|all| _ = all.insert(home, Member { writer, asked: 0, answered: 0 }));
    }

    /// Removes a home whose sessions have all ended.
    pub(crate) fn remove(&self, home: u64) {
        self.0.send_modify(|all| _ = all.remove(&home));
    }

    pub(crate) fn note_answer(&self, home: u64, number: u64) {
        self.0
            .send_modify(|all| all.get_mut(&home).into_iter().for_each(|it| it.answered = number));
    }

    /// Waits until every home has handled all frames so far, or has ended. Returns true if any has
    /// ended.
    pub(crate) async fn roll_call(&self) -> bool {
        let mut asked = Vec::new();
        self.0.send_if_modified(|all| {
            for (home, member) in all {
                member.asked += 1;
                member
                    .writer
                    .frame(stream::ROLL_CALL, |out| out.extend(member.asked.to_le_bytes()));
                asked.push((*home, member.asked));
            }
            false
        });
        let is_complete = |all: &BTreeMap<u64, Member>| {
            asked.iter().all(|(home, number)| all.get(home).is_none_or(|it| it.answered >= *number))
        };
        let mut changes = self.0.subscribe();
        let all = changes.wait_for(is_complete).await;
        all.is_ok_and(|all| asked.iter().any(|(home, _)| !all.contains_key(home)))
    }
}
