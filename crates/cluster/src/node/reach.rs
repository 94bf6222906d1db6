//! Combines the greetings to tell a node that has stopped from a silent one, and from a cut link.

use super::core::Core;
use super::peers::Peer;
use super::view::View;
use super::watch;
use crate::clock;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The interval between greetings while a leader waits for a home.
const GREETING_INTERVAL: Duration = Duration::from_millis(40);
/// No node starts and joins within this time.
const CURRENT_WITHIN: Duration = Duration::from_millis(150);

/// Returns the addresses of the nodes to which this one has a working connection.
pub(super) fn reached(core: &Core) -> Vec<String> {
    let online = core.peers.online().into_iter().map(|it| it.address.clone());
    online.filter(|address| core.channels.is_connected(address)).collect()
}

/// Returns how long no node has heard from the process with this ID, or `None` if it has stopped.
pub(super) fn silence(core: &Arc<Core>, process: u64) -> Option<Duration> {
    if process == core.run {
        return Some(Duration::ZERO);
    }
    watch::greet_due(core, GREETING_INTERVAL);
    let (peers, online) = (core.peers.all(), core.peers.online());
    let runs_it = |peer: &Peer| peer.hello.as_ref().is_some_and(|it| it.run == process);
    let is_known = peers.values().any(runs_it);
    let silence = |(address, peer): (&String, &Peer)| {
        let since_heard = peer.heard.unwrap_or(core.started).elapsed();
        let is_relayed =
            peer.online().is_none() && online.iter().any(|it| it.reached.contains(address));
        let silence = if is_relayed { Duration::ZERO } else { since_heard };
        if is_known {
            let is_stopping = peer.hello.as_ref().is_some_and(|it| it.is_stopping);
            let is_gone = is_stopping || peer.refused.is_some() && !is_relayed;
            return (runs_it(peer) && !is_gone).then_some(silence);
        }
        // Any node can have restarted since its last greeting.
        let is_current = clock::is_within(peer.refused.or(peer.heard), CURRENT_WITHIN);
        (!is_current).then_some(if peer.refused.is_some() { Duration::ZERO } else { silence })
    };
    peers.iter().filter_map(silence).min()
}

/// Returns the pairs of running nodes of which one cannot reach the other.
pub(super) fn cut_links(view: &View) -> BTreeSet<[&str; 2]> {
    let all = view.0.iter().flat_map(|it| it.cut_off.iter().map(|other| [&*it.address, other]));
    all.map(|[one, other]| [one.min(other), one.max(other)]).collect()
}

/// Returns true if a node is at either end of a cut link, so that another one should lead.
pub(super) fn is_cut(core: &Core, address: &str) -> bool {
    let is_end = |own: &str, cut_off: &[String]| {
        cut_off.iter().any(|other| other == address || own == address)
    };
    is_end(&core.options.address, &core.peers.cut_off())
        || core.peers.online().iter().any(|it| is_end(&it.address, &it.cut_off))
}
