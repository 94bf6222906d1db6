//! Commands that are awaiting a response, indexed by request number.

use std::collections::{HashMap, VecDeque};

use crate::client::{Answer, Settled};
use crate::connection::task::Responder;
use crate::error::{Refusal, RequestError};
use crate::limits::ITEM_BYTES_MAX;
use crate::message::Delivered;

/// A command that is awaiting its response.
#[derive(Debug)]
pub(crate) enum Pending {
    Subscribe(u32),
    Unsubscribe(Responder<()>),
    Settle { answer: Responder<Settled>, so_far: Settled },
    Claim { answer: Responder<Vec<Delivered>>, taken: Vec<Delivered> },
    Line { answer: Responder<Answer>, so_far: Answer, bytes: usize },
    Admin(Responder<Vec<u8>>),
    Ping(Responder<()>),
}

impl Pending {
    /// Reports an error to the caller, which may have stopped waiting.
    pub(crate) fn fail(self, error: RequestError) {
        match self {
            Self::Subscribe(_) => {}
            // The subscription has ended anyway.
            Self::Unsubscribe(answer) => drop(answer.send(Ok(()))),
            Self::Settle { answer, .. } => drop(answer.send(Err(error))),
            Self::Claim { answer, .. } => drop(answer.send(Err(error))),
            Self::Line { answer, .. } => drop(answer.send(Err(error))),
            Self::Admin(answer) => drop(answer.send(Err(error))),
            Self::Ping(answer) => drop(answer.send(Err(error))),
        }
    }
}

/// All pending commands. The client limits how many there can be.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    last: u32,
    pending: HashMap<u32, Pending>,
    /// The pending claims, oldest first. Deliveries do not identify their claim, but the broker
    /// responds to claims in order.
    claims: VecDeque<u32>,
}

impl Requests {
    /// Returns the next request number. It skips 0, which means that no response is wanted.
    pub(crate) fn number(&mut self) -> u32 {
        self.last = self.last.checked_add(1).unwrap_or(1);
        self.last
    }

    pub(crate) fn add(&mut self, pending: Pending) -> u32 {
        let req = self.number();
        if matches!(pending, Pending::Claim { .. }) {
            self.claims.push_back(req);
        }
        self.pending.insert(req, pending);
        req
    }

    /// Adds messages to the oldest claim. Returns false if no claim is pending.
    pub(crate) fn claimed(&mut self, messages: impl IntoIterator<Item = Delivered>) -> bool {
        let first = self.claims.front().and_then(|req| self.pending.get_mut(req));
        let Some(Pending::Claim { taken, .. }) = first else { return false };
        taken.extend(messages);
        true
    }

    /// Adds an ITEM to a command's response. Items over the size limit are discarded, and the
    /// command then fails.
    pub(crate) fn item(&mut self, req: u32, fields: &[u8]) {
        if let Some(Pending::Line { so_far, bytes, .. }) = self.pending.get_mut(&req) {
            *bytes = bytes.saturating_add(fields.len() + size_of::<String>());
            if *bytes <= ITEM_BYTES_MAX {
                so_far.items.push(String::from_utf8_lossy(fields).into_owned());
            }
        }
    }

    /// Records the error for one handle of a SETTLE, whose OK is still to come. Returns false if
    /// `req` is not a pending SETTLE.
    pub(crate) fn unsettled(&mut self, req: u32, refusal: &Refusal) -> bool {
        let Some(Pending::Settle { so_far, .. }) = self.pending.get_mut(&req) else { return false };
        so_far.refused.push(refusal.clone());
        true
    }

    /// Removes and returns the command that a response belongs to.
    pub(crate) fn take(&mut self, req: u32) -> Option<Pending> {
        let pending = self.pending.remove(&req)?;
        if matches!(pending, Pending::Claim { .. }) {
            self.claims.retain(|claim| *claim != req);
        }
        Some(pending)
    }

    /// Fails the pending commands after a disconnect, because their outcome is unknown.
    /// Subscriptions are restored separately.
    pub(crate) fn fail(&mut self) {
        self.claims.clear();
        self.pending.drain().for_each(|(_, pending)| pending.fail(RequestError::Unknown));
    }
}
