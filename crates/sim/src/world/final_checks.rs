//! The checks that look inside the brokers, after all clients have left.

use std::collections::BTreeMap;

use super::World;
use super::server::Server;
use crate::host::{Process, sleep_ms};
use crate::rules::{PATIENCE_MS, Rule};
use crate::trace;

/// How long a shard keeps an unused link for its dead letters.
const IDLE_LINK_MS: u64 = 31_000;
const POLL_MS: u64 = 250;
/// The task that a broker starts with its first retained message, and then keeps.
const STARTED_ON_USE: &str = "Retained::load";

/// The number of tasks and threads of all servers, by name.
pub(crate) type Tasks = BTreeMap<&'static str, usize>;

impl World {
    /// Returns the tasks of a system that has just started, once its first requests are done.
    pub(crate) async fn idle_tasks(&self) -> Tasks {
        sleep_ms(4 * POLL_MS).await;
        self.tasks()
    }

    fn tasks(&self) -> Tasks {
        let mut all = Tasks::new();
        for (name, count) in
            self.servers.iter().filter_map(Server::process).flat_map(Process::tasks)
        {
            *all.entry(name).or_default() += count;
        }
        all
    }

    /// Checks that the replicas are equal, and that only the tasks of an idle system remain.
    pub(crate) async fn check_idle(&self, idle: &Tasks) {
        let mut waited_ms = 0;
        while let Err((rule, problem)) =
            self.compare_replicas().and_then(|()| self.find_residue(idle))
        {
            if waited_ms > PATIENCE_MS + IDLE_LINK_MS {
                trace::fail(rule, &problem);
            }
            sleep_ms(POLL_MS).await;
            waited_ms += POLL_MS;
        }
    }

    fn compare_replicas(&self) -> Result<(), (Rule, String)> {
        for shard in 0..self.shards {
            let length = self.group(shard).state.lock().log.len();
            let hash =
                |it: &'static super::Node| it.process.enter(|| it.member(shard).state_hash(length));
            let hashes: Vec<_> = self.nodes().map(hash).collect();
            if hashes.iter().any(|it| it.is_none() || *it != hashes[0]) {
                return Err((
                    Rule::Safety,
                    format!("the replicas of shard {shard} differ: {hashes:x?}"),
                ));
            }
        }
        Ok(())
    }

    fn find_residue(&self, idle: &Tasks) -> Result<(), (Rule, String)> {
        let processes: Vec<_> = self.nodes().map(|it| it.process.id).collect();
        let leaders = (0..self.shards).filter_map(|it| self.leader(it)).map(|it| it.1);
        let homes = self.nodes().map(|it| it.home().broker().clone());
        let standalone =
            self.servers[0].running.lock().as_ref().and_then(|it| it.standalone.clone());
        let brokers = leaders.chain(homes).chain(standalone);
        let mut all: Vec<_> =
            brokers.flat_map(|it| courant::testing::residue(&it, &processes)).collect();
        for (name, count) in self.tasks().into_iter().filter(|it| !it.0.contains(STARTED_ON_USE)) {
            let extra = count.saturating_sub(idle.get(name).copied().unwrap_or(0));
            all.extend((extra > 0).then(|| format!("{extra} more of the task {name}")));
        }
        if all.is_empty() {
            Ok(())
        } else {
            Err((Rule::Residue, format!("found {}", all.join(", "))))
        }
    }
}
