//! The PHP SDK, which uses HTTP, through the leader changes of a cluster.

use std::fs;
use std::process::{Child, Command};

use courant_e2e::binary::workspace;
use courant_e2e::broker::until;
use courant_e2e::client::field;
use courant_e2e::cluster::Cluster;
use rustix::process::{Pid, Signal, kill_process};

/// A PHP process, which gets SIGTERM when this is dropped.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

#[test]
fn php_workers_run_each_job_once_while_the_leader_changes() {
    let mut cluster = Cluster::busy(|node| node.set("COURANT_NATIVE_PING_INTERVAL", "1h"));
    let (directory, mut admin) = (cluster.directory().to_owned(), cluster.client(0));
    admin.line("DECLARE queue:jobs").unwrap();
    let start = |role: &str| {
        let mut php = Command::new("php");
        php.arg(workspace().join("crates/server/tests/external/php_jobs.php")).arg(role);
        php.env("COURANT_URL", format!("http://{}", cluster[0].addresses.http));
        Script(php.current_dir(&directory).spawn().unwrap())
    };
    let (worker, mut publisher) = (start("work"), start("publish"));
    let lines = |name: &str| {
        let text = fs::read_to_string(directory.join(name)).unwrap_or_default();
        let mut numbers: Vec<u64> = text.lines().map(|it| it.parse().unwrap()).collect();
        numbers.sort_unstable();
        numbers
    };
    cluster.change_leaders(50, |_| {
        let before = lines("ran").len();
        until("jobs run", || lines("ran").len() > before + 10);
    });
    fs::write(directory.join("stop"), "").unwrap();
    assert!(publisher.0.wait().unwrap().success());
    until("all jobs are acked", || {
        let counts = admin.line("STATS queue:jobs").unwrap();
        ["ready", "open", "bytes"].iter().all(|it| field(&counts, it) == Some("0"))
    });
    drop(worker);
    assert_eq!(lines("ran"), lines("published"));
    println!("{} jobs", lines("ran").len());
}
