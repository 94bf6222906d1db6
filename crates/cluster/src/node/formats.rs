//! Finds the storage formats that all members can read.
//!
//! A replica can move to any node, so the members of shard 0 count. A node that has restarted
//! while a member is offline relies on what the other nodes know about that member.

use super::core::Core;
use crate::net::messages::Hello;
use courant_storage::FORMAT_VERSION;
use std::sync::Arc;

/// The address of each other member, and its last greeting.
type Members = Vec<(String, Option<Arc<Hello>>)>;

fn other_members(core: &Core) -> Option<Members> {
    let member = core.member(0)?;
    let (membership, peers) = (member.membership(), core.peers.all());
    let others = membership.nodes().filter(|(id, _)| **id != member.id);
    let hello = |address: &String| peers.get(address).and_then(|peer| peer.hello.clone());
    Some(others.map(|(_, node)| (node.addr.clone(), hello(&node.addr))).collect())
}

/// Returns the newest format that the greetings show all members to support.
fn reported(members: &Members) -> u32 {
    members.iter().filter_map(|it| Some(it.1.as_ref()?.common_format)).max().unwrap_or(0)
}

/// Returns the newest format that all members support, or 0 if that is not known.
pub(super) fn common(core: &Core) -> u32 {
    let Some(members) = other_members(core).filter(|it| !it.is_empty()) else { return 0 };
    let formats = members.iter().map(|it| it.1.as_ref().map_or(reported(&members), |it| it.format));
    formats.fold(FORMAT_VERSION, u32::min)
}

/// Checks that every member supports a format. The error names one that may not.
pub(super) fn check(core: &Core, format: u32) -> Result<(), String> {
    check_all(&other_members(core).ok_or("this node is not a member. Try another node")?, format)
}

fn check_all(members: &Members, format: u32) -> Result<(), String> {
    members.iter().try_for_each(|(address, hello)| match hello {
        Some(hello) if hello.format >= format => Ok(()),
        Some(hello) => Err(format!(
            "it needs storage format {format}, but {address} runs version {}, which supports only \
             format {}. Upgrade that node first",
            hello.version, hello.format
        )),
        None if reported(members) >= format => Ok(()),
        None => Err(format!(
            "it needs storage format {format} on all nodes, but {address} has not reported its \
             version. Start that node, or remove it from the cluster"
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(address: &str, format: u32, common_format: u32) -> (String, Option<Arc<Hello>>) {
        (address.to_owned(), Some(Arc::new(Hello { format, common_format, ..Hello::default() })))
    }

    #[test]
    fn an_older_or_unknown_member_blocks_a_new_format() {
        let (older, unknown) = (vec![member("a:1", 8, 0)], vec![("a:1".to_owned(), None)]);
        assert_eq!(check_all(&older, 8), Ok(()));
        assert!(check_all(&older, 9).is_err_and(|why| why.contains("Upgrade")));
        assert!(check_all(&unknown, 9).is_err_and(|why| why.contains("a:1 has not reported")));
    }

    #[test]
    fn another_node_vouches_only_for_a_member_that_has_sent_no_greeting() {
        let (witness, offline) = (member("b:1", 9, 9), ("a:1".to_owned(), None));
        assert_eq!(check_all(&vec![witness.clone(), offline], 9), Ok(()));
        assert!(check_all(&vec![witness, member("a:1", 8, 0)], 9).is_err());
    }
}
