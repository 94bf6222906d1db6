# shellcheck shell=bash
# Runs the examples of the README. The caller defines `courant` and `python` for its broker.
repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")

readme_demo() {
    local output
    output=$(courant demo --free-ports --duration 1s)
    [[ $output == *"order 1003 was dead-lettered"* ]] || fail "the demo printed '$output'"
}

readme_worker() {
    local worker output
    courant pub queue:orders "order 7" --declare
    worker=$(sed -n '/^import courant$/,/^app.run()$/p' "$repository/README.md")
    # The worker runs until it is stopped, so its first output schedules a SIGTERM.
    output=$(python -c "import builtins, os, threading
def print(*words):
    builtins.print(*words)
    threading.Timer(1, os.kill, [os.getpid(), 15]).start()
$worker")
    [[ $output == "shipping order 7" ]] || fail "the worker printed '$output'"
}
