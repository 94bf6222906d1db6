//! Combines the greetings to tell a node that has stopped from a silent one, and from a cut link.

use super::core::Core;
use super::peers::Peer;
use super::view::View;
use super::watch;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The interval between greetings while a leader waits for a home.
const GREETING_INTERVAL: Duration = Duration::from_millis(40);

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
    let run_of = |peer: &Peer| peer.hello.as_ref().map(|it| it.run);
    // An unknown process can only belong to a node that has never responded.
    let run = Some(process).filter(|_| peers.values().any(|it| run_of(it) == Some(process)));
    let silence = |(address, peer): (&String, &Peer)| {
        if peer.hello.as_ref().is_some_and(|it| it.is_stopping) {
            None
        } else if peer.online().is_none() && online.iter().any(|it| it.reached.contains(address)) {
            Some(Duration::ZERO)
        } else {
            (!peer.is_refused()).then(|| peer.heard.unwrap_or(core.started).elapsed())
        }
    };
    peers.iter().filter(|(_, peer)| run_of(peer) == run).filter_map(silence).min()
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
