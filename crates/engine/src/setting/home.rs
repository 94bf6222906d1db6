//! The homes that have joined a shard of a cluster, and the outcomes of their last requests.
//!
//! A home is the part of a node that keeps its clients' connections. After a leader change, it
//! sends its unanswered requests again, and these facts tell which of them have taken effect.

use crate::collections::bytes::{Bad, Input, put_count, put_u32, put_u64};
use crate::name::QueueId;
use std::collections::BTreeMap;

/// The storage format that homes need.
pub const HOME_FORMAT: u32 = 12;

const JOINED: u8 = 1;
const ENDED: u8 = 2;
const HANDLED: u8 = 3;
const UNLINKED: u8 = 4;
const OWNS: u8 = 5;

/// A home that has joined and has not ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Home {
    /// Identifies the process that runs it.
    pub node: u64,
    /// The last request of each link that has stored anything.
    pub handled: BTreeMap<u64, Handled>,
    /// The link that owns each exclusive queue.
    pub owners: BTreeMap<QueueId, u64>,
}

/// A request that has taken effect, at least in part.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Handled {
    /// The number of the request on its link.
    pub request: u64,
    /// The outcomes of its first messages. Only the broker interprets them.
    pub outcomes: Vec<u8>,
}

/// A change to one home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HomeChange {
    /// The home has joined, and runs in this process.
    Joined(u64),
    /// The home has ended, so it must not send any request again.
    Ended,
    /// A request on a link has more outcomes. They replace those from a byte offset on.
    Handled {
        /// The link.
        link: u64,
        /// The offset.
        at: u32,
        /// The request and its new outcomes.
        handled: Handled,
    },
    /// This link has ended.
    Unlinked(u64),
    /// This link owns an exclusive queue.
    Owns(u64, QueueId),
}

impl HomeChange {
    /// Applies the change. Returns false if the home is unknown.
    pub(crate) fn apply(&self, id: u64, homes: &mut BTreeMap<u64, Home>) -> bool {
        match (self, homes.get_mut(&id)) {
            (Self::Joined(node), _) => homes.entry(id).or_default().node = *node,
            (_, None) => return false,
            (Self::Ended, _) => drop(homes.remove(&id)),
            (Self::Unlinked(link), Some(home)) => drop(home.handled.remove(link)),
            (Self::Owns(link, queue), Some(home)) => drop(home.owners.insert(*queue, *link)),
            (Self::Handled { link, at, handled }, Some(home)) => {
                let stored = home.handled.entry(*link).or_default();
                stored.request = handled.request;
                stored.outcomes.truncate(*at as usize);
                stored.outcomes.extend_from_slice(&handled.outcomes);
            }
        }
        true
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            Self::Joined(node) => (JOINED, Some(node)),
            Self::Ended => (ENDED, None),
            Self::Handled { link, .. } => (HANDLED, Some(link)),
            Self::Unlinked(link) => (UNLINKED, Some(link)),
            Self::Owns(link, _) => (OWNS, Some(link)),
        };
        out.push(kind);
        number.inspect(|number| put_u64(out, **number));
        if let Self::Owns(_, queue) = self {
            put_u32(out, queue.0);
        }
        if let Self::Handled { at, handled, .. } = self {
            put_u64(out, handled.request);
            put_u32(out, *at);
            put_count(out, handled.outcomes.len());
            out.extend_from_slice(&handled.outcomes);
        }
    }

    pub(super) fn take(input: &mut Input<'_>) -> Result<Self, Bad> {
        Ok(match input.u8()? {
            JOINED => Self::Joined(input.u64()?),
            ENDED => Self::Ended,
            HANDLED => {
                let (link, request, at) = (input.u64()?, input.u64()?, input.u32()?);
                let length = input.count(1)?;
                let handled = Handled { request, outcomes: input.take(length)?.to_vec() };
                Self::Handled { link, at, handled }
            }
            UNLINKED => Self::Unlinked(input.u64()?),
            OWNS => Self::Owns(input.u64()?, QueueId(input.u32()?)),
            _ => return Err(input.bad("unknown change of a home")),
        })
    }
}

impl Home {
    /// Returns the changes that recreate this home.
    pub(crate) fn changes(&self) -> impl Iterator<Item = HomeChange> {
        let handled = self.handled.iter().map(|(link, handled)| HomeChange::Handled {
            link: *link,
            at: 0,
            handled: handled.clone(),
        });
        let owners = self.owners.iter().map(|(queue, link)| HomeChange::Owns(*link, *queue));
        std::iter::once(HomeChange::Joined(self.node)).chain(handled).chain(owners)
    }
}
