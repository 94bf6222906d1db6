//! Logins from an address that is not loopback, inside a network namespace of the test's own. This
//! requires root.

use courant_e2e::binary;
use courant_e2e::cli::{self, Running};
use std::process::Command;

/// `$0` is the binary. The namespace has no interface besides `lo`, so nothing can leave it.
const SCRIPT: &str = r#"
set -eu
ip link set lo up
ip address add 10.0.0.1/32 dev lo
"$0" user token > token
printf '[[users]]\nname = "app"\ntoken_hashes = ["%s"]\nroles = ["app"]\n' \
    "$(sed -n 's/^hash: *//p' token)" > courant.toml
printf '[[roles]]\nname = "app"\nconfigure = ["*"]\n' >> courant.toml
mkfifo ready
"$0" serve --config courant.toml --native 0.0.0.0:7530 --http off --amqp off --mqtt off \
    > ready 2> log &
exec 3< ready
read -r _ <&3
export COURANT_ADDR=10.0.0.1:7530
"$0" declare queue:jobs --token "$(sed -n 's/^token: *//p' token)"
: > courant.toml
kill -HUP $!
until grep -q 'nothing was changed' log; do sleep 0.05; done
! "$0" declare queue:other 2>&1
"#;

#[test]
fn another_machine_needs_credentials_even_after_a_reload_without_users() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    // The PID namespace ends the broker together with the shell.
    command.args(["--net", "--pid", "--kill-child", "sh", "-c", SCRIPT]);
    command.arg(binary::path().unwrap()).current_dir(directory.path());
    let output = cli::start_command(command).and_then(Running::end).unwrap().success().unwrap();
    assert!(output.starts_with("declared queue:jobs\n"), "{output}");
    assert!(output.contains("303 credentials-required"), "{output}");
}
