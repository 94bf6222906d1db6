//! The budget of file descriptors that all listeners and push subscriptions of a process share.
//!
//! Webhooks get at most half of what dial-backs leave, and the other way around. The two are apart
//! because a dial-back never gives up its socket. A subscription may open another one only while
//! more are free than it and its namespace hold. Shares therefore shrink as others compete, and
//! nobody can take what remains.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

/// The descriptors that busy listeners leave for outgoing sockets and for quiet listeners.
const RESERVE_MAX: isize = 64;
/// This is far above any limit of an operating system, and can be multiplied safely.
const UNLIMITED: isize = isize::MAX / 4;

/// The limit belongs to the process, which can have several brokers.
static BUDGET: Mutex<Budget> =
    Mutex::new(Budget { max: UNLIMITED, all: 0, outgoing: [0; 2], namespaces: BTreeMap::new() });

/// The use of an outgoing socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Webhook,
    DialBack,
}

struct Budget {
    max: isize,
    all: isize,
    /// The outgoing sockets by their purpose.
    outgoing: [isize; 2],
    namespaces: BTreeMap<(Purpose, String), isize>,
}

/// Limits the sockets of all listeners and push subscriptions in this process, so that storage
/// always has file descriptors. By default, there is no limit.
pub fn set_socket_limit(count: u64) {
    BUDGET.lock().max = isize::try_from(count).unwrap_or(UNLIMITED).min(UNLIMITED);
}

impl Budget {
    fn headroom(&self, holder: &Holder) -> isize {
        let (own, reserve) = (holder.held(), RESERVE_MAX.min(self.max / 4));
        let free = self.max - self.all;
        let Some(namespace) = &holder.namespace else {
            // A quiet listener may use part of the reserve, for example for health checks.
            return free - own.min(reserve);
        };
        let of_namespace = self.namespaces.get(namespace).copied().unwrap_or(0);
        let [outgoing, other] = [0, 1].map(|flip| self.outgoing[namespace.0 as usize ^ flip]);
        let free = (free - reserve / 4).min((self.max - other) / 2 - outgoing);
        // A quarter of the outgoing sockets is kept for the first one of each subscription.
        let kept = (free + outgoing) / 4;
        // A new socket changes three terms of this difference.
        let further = (free - kept - of_namespace - own) / 3;
        // Near the limit, even a first socket is not kept, so that subscriptions take turns.
        let has_first = free * if own == 0 { 3 } else { 2 } > of_namespace;
        further.max(isize::from(has_first) - own)
    }

    fn count(&mut self, holder: &Holder, change: isize) {
        holder.held.fetch_add(change, Ordering::Relaxed);
        self.all += change;
        if let Some(namespace) = &holder.namespace {
            self.outgoing[namespace.0 as usize] += change;
            let held = self.namespaces.remove(namespace).unwrap_or(0) + change;
            self.namespaces.extend((held > 0).then(|| (namespace.clone(), held)));
        }
    }
}

/// The account of a push subscription or, by default, of a listener.
#[derive(Debug, Default)]
pub(crate) struct Holder {
    namespace: Option<(Purpose, String)>,
    /// This changes only under the budget's lock.
    held: AtomicIsize,
}

impl Holder {
    pub(crate) fn outgoing(purpose: Purpose, namespace: &str) -> Arc<Self> {
        Arc::new(Self { namespace: Some((purpose, namespace.to_owned())), ..Self::default() })
    }

    pub(crate) fn held(&self) -> isize {
        self.held.load(Ordering::Relaxed)
    }

    /// Returns how many sockets it may open or, if the result is negative, should close.
    pub(crate) fn headroom(&self) -> isize {
        BUDGET.lock().headroom(self)
    }

    /// Counts one more socket, unless the holder has used up its share.
    pub(crate) fn take(self: &Arc<Self>) -> Option<Descriptor> {
        let mut budget = BUDGET.lock();
        (budget.headroom(self) > 0).then(|| {
            budget.count(self, 1);
            Descriptor(Arc::clone(self))
        })
    }
}

/// Counts a socket until it is dropped.
#[derive(Debug)]
pub(crate) struct Descriptor(Arc<Holder>);

impl Drop for Descriptor {
    fn drop(&mut self) {
        BUDGET.lock().count(&self.0, -1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty() -> Budget {
        Budget { max: 864, all: 0, outgoing: [0; 2], namespaces: BTreeMap::new() }
    }

    /// Opens or closes sockets until the holder has exactly its share.
    fn fill(budget: &mut Budget, holder: &Holder) -> isize {
        while budget.headroom(holder) < 0 {
            budget.count(holder, -1);
        }
        while budget.headroom(holder) > 0 {
            budget.count(holder, 1);
        }
        holder.held()
    }

    #[test]
    fn no_namespace_and_no_listener_takes_everything() {
        let mut budget = empty();
        assert_eq!(fill(&mut budget, &Holder::outgoing(Purpose::Webhook, "a")), 108);
        for _ in 0..1000 {
            fill(&mut budget, &Holder::outgoing(Purpose::Webhook, "a"));
        }
        assert_eq!(budget.outgoing, [324, 0]);
        assert_eq!(fill(&mut budget, &Holder::default()), 800 - 324);
        assert_eq!(fill(&mut budget, &Holder::outgoing(Purpose::Webhook, "b")), 1);
        assert_eq!(fill(&mut budget, &Holder::default()), 32);
    }

    #[test]
    fn dial_backs_leave_sockets_for_the_webhooks_of_their_namespace() {
        let mut budget = empty();
        for _ in 0..1000 {
            let holder = Holder::outgoing(Purpose::DialBack, "a");
            budget.count(&holder, budget.headroom(&holder).clamp(0, 1));
        }
        assert_eq!(budget.outgoing, [0, 324]);
        assert!(fill(&mut budget, &Holder::outgoing(Purpose::Webhook, "a")) >= 64);
    }

    #[test]
    fn busy_subscriptions_end_up_with_similar_shares() {
        let (mut budget, holders) =
            (empty(), [(); 4].map(|()| Holder::outgoing(Purpose::Webhook, "a")));
        for holder in holders.iter().cycle().take(100) {
            fill(&mut budget, holder);
        }
        assert!(holders.iter().all(|it| (32..=40).contains(&it.held())), "{holders:?}");
    }
}
