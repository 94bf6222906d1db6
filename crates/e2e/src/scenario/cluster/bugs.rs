//! Fault sequences that expose specific consensus bugs, which random faults would rarely hit.
//!
//! A testing build has each bug behind `COURANT_CLUSTER_BUG`. Finding them shows that the checker
//! works. The normal campaign runs the same sequences, and a correct cluster passes them.

use std::time::Duration;

use anyhow::Result;

use super::history::Kind;
use super::network::Cut;
use super::testbed::Testbed;
use crate::cluster::poll;

/// How long a restarted node may take to read its term from disk.
const TERM_WITHIN: Duration = Duration::from_secs(5);

/// A bug that a testing build can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Bug {
    /// The leader confirms a message before it is committed
    EarlyConfirm,
    /// A node does not store its vote and term
    LostVote,
    /// The leader drops a proposal and continues
    Gap,
    /// A wiped node acts as the voter that it replaced
    ReusedId,
}

impl Bug {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::EarlyConfirm => "early-confirm",
            Self::LostVote => "lost-vote",
            Self::Gap => "gap",
            Self::ReusedId => "reused-id",
        }
    }
}

/// Runs the sequence for a bug on a healthy cluster.
pub(super) fn provoke(bug: Bug, bed: &mut Testbed, leader: usize) -> Result<()> {
    match bug {
        Bug::EarlyConfirm => isolate_busy_leader(bed, leader),
        Bug::LostVote => restart_voters(bed, leader),
        Bug::Gap => {
            bed.wait_confirms(200)?;
            bed.kill(&[leader])
        }
        Bug::ReusedId => wipe_last_copy(bed, leader),
    }
}

/// Isolates the leader together with all clients. It must not confirm anything more.
fn isolate_busy_leader(bed: &mut Testbed, leader: usize) -> Result<()> {
    bed.load.use_only(&[leader]);
    bed.wait_confirms(30)?;
    let followers = bed.others(&[leader]);
    bed.network.cut(Cut::Both, &[leader], &followers)?;
    bed.wait_leader(&followers)?;
    bed.kill(&[leader])
}

/// Restarts the nodes that elected a new leader, and lets only the old leader reach them. They must
/// remember the new term, and reject it.
fn restart_voters(bed: &mut Testbed, old: usize) -> Result<()> {
    let followers = bed.others(&[old]);
    bed.load.use_only(&followers);
    bed.wait_confirms(10)?;
    bed.network.cut(Cut::Both, &[old], &followers)?;
    bed.nodes[old].pause()?;
    let new = bed.wait_leader(&followers)?;
    bed.wait_confirms(10)?;
    bed.network.connect_only(&[])?;
    for node in bed.others(&[old, new]) {
        let term = |bed: &Testbed| bed.nodes[node].status().ok()?["term"].as_u64();
        let before = bed.wait("the node reports its term", |bed| term(bed))?;
        bed.cut_power(&[node])?;
        bed.nodes[node].start()?;
        if poll(TERM_WITHIN, || term(bed).filter(|after| *after >= before)).is_none() {
            let detail = format!("node {node} had term {before}, and now has {:?}", term(bed));
            bed.load.history().report(Kind::TermForgotten, detail);
        }
    }
    let group = bed.others(&[new]);
    bed.network.connect_only(&group)?;
    bed.load.use_only(&group);
    bed.nodes[old].resume()?;
    bed.hold(1500, 1500);
    Ok(())
}

/// Commits messages on a bare majority, wipes one of those nodes and stops the others. The wiped
/// node must not help the nodes that lack the messages to elect a leader.
fn wipe_last_copy(bed: &mut Testbed, leader: usize) -> Result<()> {
    let mut stale = bed.others(&[leader]);
    let mut current = stale.split_off(bed.minority());
    let wiped = current[0];
    current.push(leader);
    bed.load.use_only(&current);
    bed.wait_confirms(10)?;
    bed.network.cut(Cut::Both, &stale, &current)?;
    bed.wait_confirms(20)?;
    // Restarting discards the entries that TCP would retransmit.
    bed.kill(&[&stale[..], &current[..]].concat())?;
    bed.nodes[wiped].wipe()?;
    stale.push(wiped);
    bed.network.connect_only(&stale)?;
    bed.load.use_only(&stale);
    for node in &stale {
        bed.nodes[*node].start()?;
    }
    let find = || stale.iter().copied().find(|node| bed.nodes[*node].is_leader());
    if let Some(node) = poll(Duration::from_secs(5), find) {
        bed.note(&format!("{node} leads without the latest messages"));
        bed.wait_confirms(40)?;
    }
    Ok(())
}
