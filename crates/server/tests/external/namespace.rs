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

/// The clients are in a second namespace, whose only link leads to the broker's.
const ANONYMOUS_SCRIPT: &str = r#"
set -eu
ip link set lo up
touch clients
unshare --net=clients true
client() { nsenter --net=clients "$@"; }
ip link add broker type veth peer name client netns "$PWD/clients"
ip address add 10.0.0.1/24 dev broker
ip link set broker up
client ip address add 10.0.0.2/24 dev client
client ip link set client up
printf 'http:\n  port: 8090\n' > config.yaml
"$0" config import blockqueue config.yaml --anonymous 10.0.0.0/24 > courant.toml
mkfifo ready
"$0" serve --config courant.toml > ready 2> log &
exec 3< ready
read -r _ <&3
call() { client curl -s --noproxy '*' -w '%{http_code}\n' "$@"; }
post() { call -o /dev/null "10.0.0.1:8090$1" -d "$2"; }
requests() {
    post /topics '{"name": "loans", "subscribers": [{"name": "mail"}]}'
    post /topics/loans/messages '{"message": "due"}'
    read=10.0.0.1:8090/topics/loans/subscribers/mail
    call -o read.json "$read?timeout=5s"
    id=$(sed -n 's/.*"id":"\([^"]*\)".*/\1/p' read.json)
    call -o /dev/null -X DELETE "$read/messages/${id:-1}"
    post /exchanges '{"name": "parcels", "type": "fanout"}'
    post /queues '{"name": "vans", "durable": true}'
    post /bindings '{"exchange_name": "parcels", "queue_name": "vans", "key": "a"}'
    post /publish '{"exchange_name": "parcels", "key": "a", "payload": {}}'
}
requests
printf '[[users]]\nname = "app"\ntoken_hashes = ["%064d"]\n' 0 > courant.toml
kill -HUP $!
until grep -q 'users and roles updated' log; do sleep 0.05; done
requests
"#;

/// Connects to the default ports on both loopback addresses, and then on a host without IPv6.
const LOOPBACKS: &str = r#"
set -eu
ip link set lo up
printf '[[users]]\nname = "ann"\ntoken_hashes = ["%064d"]\nroles = ["admin"]\n' 0 > courant.toml
export COURANT_CONFIG=courant.toml
for hosts in '127.0.0.1 ::1' 127.0.0.1; do
    : > out
    "$0" serve --http-anonymous-user ann --http-anonymous-networks 127.0.0.0/8 >> out &
    until grep -q Dashboard out; do kill -0 $!; sleep 0.05; done
    for host in $hosts; do
        for port in 7530 5672 1883; do bash -c ": < /dev/tcp/$host/$port"; done
        case $host in *:*) host="[$host]";; esac
        curl -gsSf --noproxy '*' "http://$host:7531/v1/me" > /dev/null
        echo "$host"
    done
    kill $!
    wait $!
    ip -6 address flush dev lo
done
"#;

#[test]
fn the_default_listeners_use_the_loopback_addresses_that_exist() {
    assert_eq!(run_isolated(LOOPBACKS), "127.0.0.1\n[::1]\n127.0.0.1\n");
}

fn run_isolated(script: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    // The PID namespace ends the broker together with the shell.
    command.args(["--net", "--mount", "--pid", "--kill-child", "sh", "-c", script]);
    command.arg(binary::path().unwrap()).current_dir(directory.path());
    cli::start_command(command).and_then(Running::end).unwrap().success().unwrap()
}

#[test]
fn compatibility_requests_from_another_machine_need_the_anonymous_user() {
    let output = run_isolated(ANONYMOUS_SCRIPT);
    let statuses: Vec<_> = output.lines().collect();
    assert!(statuses[..8].iter().all(|status| status.starts_with("20")), "{output}");
    assert_eq!(statuses[8..], ["401"; 8]);
}

#[test]
fn another_machine_needs_credentials_even_after_a_reload_without_users() {
    let output = run_isolated(SCRIPT);
    assert!(output.starts_with("declared queue:jobs\n"), "{output}");
    assert!(output.contains("303 credentials-required"), "{output}");
}

/// Prints the addresses of a demo that is alone, and of one that starts beside a broker.
const DEMOS: &str = r#"
set -eu
ip link set lo up
"$0" demo --duration 1ms | grep -E 'Dashboard|Clients'
mkfifo ready
"$0" serve --mqtt off > ready 2> log &
exec 3< ready
read -r _ <&3
"$0" demo --duration 1ms | grep -E 'Dashboard|Clients'
"#;

#[test]
fn the_demo_uses_the_default_ports_unless_they_are_taken() {
    let output = run_isolated(DEMOS);
    let counts = [7530, 7531, 5672, 1883].map(|port| {
        let words = output.split([' ', ',', '/', '\n']);
        words.filter(|word| *word == format!("127.0.0.1:{port}")).count()
    });
    assert_eq!((output.lines().count(), counts), (4, [1, 1, 1, 2]), "{output}");
}
