#!/bin/bash
# quickstart.sh BINARY [WRITER]: runs the README's quick start and worker outside the repository.
# The broker starts on a data directory that the binary WRITER has written.
# shellcheck source=packaging/checks/assertions.sh
. "$(dirname "$0")/assertions.sh"
# shellcheck source=packaging/checks/readme.sh
. "$(dirname "$0")/readme.sh"

binary=$(realpath "$1") writer=$(realpath "${2:-$1}")
work=$(mktemp -d)
cd "$work"
trap 'if [[ -v broker ]]; then stop; fi; rm -rf "$work"' EXIT
unset "${!COURANT_@}"

courant() { timeout 60 "$binary" "$@"; }
python() { PYTHONPATH=$repository/sdk/python/src timeout 60 python3 "$@"; }
start() {
    : >banner
    "$1" serve --{native,amqp,mqtt,http}=127.0.0.1:0 >banner &
    broker=$!
    soon grep -q '^native.*ready on' banner
    COURANT_ADDR=$(grep '^native' banner | grep -o '127.0.0.1:[0-9]*')
    export COURANT_ADDR
}
stop() {
    kill "$broker"
    wait "$broker"
    unset broker
}

step "the writer stores messages"
start "$writer"
seq 1000 | "$writer" pub queue:stored --declare --lines
stop

step "$(courant --version) reads them"
start "$binary"
prints "$(seq 1000)" courant sub queue:stored -n 1000

step "the demo and the worker"
# The demo starts its own executable, which an emulator would not run.
[[ -v ARM64_BINARY ]] || readme_demo
readme_worker
stop
"$writer" check courant-data
