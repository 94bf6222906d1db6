//! Runs the cluster and sharding guides as they are written, with `HAProxy`. They use the default
//! ports, so each test has a network namespace of its own. This requires root.

use std::fmt::Write as _;
use std::process::Command;

use courant_e2e::cli::{self, Running};
use courant_e2e::{binary, markdown};

/// The rest of the guide needs other machines or a container engine.
const END: &str = "\n## Run on three servers";

/// `$0` is the binary. The namespace has no interface besides `lo`, so nothing can leave it.
const SETUP: &str = r#"
set -eu
ip link set lo up
mkdir bin
ln -s "$0" bin/courant
PATH=$PWD/bin:$PATH:/usr/sbin
"#;

/// Returns the script for a command of the guide, with the steps that the guide gives in prose.
fn script(command: &str) -> String {
    if command.starts_with("courant serve") {
        format!("{command} >&2 &\nfirst_node=${{first_node:-$!}}")
    } else if command.starts_with("haproxy") {
        let wait = "until courant health --cluster --http 127.0.0.10; do sleep 0.1; done";
        format!("{command} >&2 &\n{wait}")
    } else if command == "courant sub orders -n 1" {
        format!("kill -INT $first_node\nwait $first_node\n{command}")
    } else {
        command.to_owned()
    }
}

fn guide(name: &str) -> String {
    std::fs::read_to_string(binary::workspace().join("docs/guides").join(name)).unwrap()
}

/// Runs the commands of a page, and checks that their output has these lines.
fn run(page: &str, expected: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let configuration = markdown::fenced(page, "haproxy").concat();
    std::fs::write(directory.path().join("haproxy.cfg"), configuration).unwrap();
    let mut text = SETUP.to_owned();
    for command in markdown::fenced(page, "sh").concat().replace("\\\n", "").lines() {
        writeln!(text, "{}", script(command)).unwrap();
    }

    let mut command = Command::new("unshare");
    // The PID namespace ends the nodes together with the shell.
    command.args(["--net", "--pid", "--kill-child", "bash", "-c", &text]);
    command.arg(binary::path().unwrap()).current_dir(directory.path());
    let output = cli::start_command(command).and_then(Running::end).unwrap().success().unwrap();
    for line in expected {
        assert!(output.contains(line), "{line:?} is missing from: {output}");
    }
}

#[test]
fn three_nodes_run_on_one_machine() {
    let expected = ["healthy, 3 of 3 nodes online\n", "\nreplicated\n", "\nbalanced\n"];
    run(guide("cluster.md").split_once(END).unwrap().0, &expected);
}

#[test]
fn six_shards_run_on_one_machine() {
    run(&guide("sharding.md"), &["healthy, 3 of 3 nodes online\n", "\nsharded\n"]);
}
