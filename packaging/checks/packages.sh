#!/usr/bin/env bash
# Installs the wheel and the npm package outside the checkout, and runs them. It needs uv and npm.
# Usage: packages.sh [DIRECTORY], by default the output directory of packaging/build-packages.sh.
set -euo pipefail
smoke_arguments=(demo --free-ports --duration 1s) smoke_output='order 1003 was dead-lettered'

packages=$(cd "${1:-$(dirname "$0")/../../target/packages}" && pwd)
wheel=$(ls "$packages"/*.whl)
tarball=$(ls "$packages"/*.tgz)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
# A cache could hold an earlier build of the same version.
export UV_CACHE_DIR=$work/uv-cache npm_config_cache=$work/npm-cache
export UV_OFFLINE=1 npm_config_offline=true

# expect STATUS TEXT COMMAND...
expect() {
  local output status=0
  output=$("${@:3}" 2>&1) || status=$?
  if [[ $status != "$1" || $output != *"$2"* ]]; then
    printf 'FAILED: %s\nexpected status %s and "%s", got status %s and:\n%s\n' \
      "${*:3}" "$1" "$2" "$status" "$output" >&2
    exit 1
  fi
  echo "ok: ${*:3}"
}

smoke() {
  expect 0 "$smoke_output" "$@" "${smoke_arguments[@]}"
  expect 2 'no such command' "$@" 'no such command'
}

# Starts a broker, sends SIGTERM to the command, and returns its status.
terminate() {
  : >log
  "$1" serve --data data --native 127.0.0.1:0 --http off --amqp off --mqtt off >log 2>&1 &
  local deadline=$((SECONDS + 30))
  until grep -q 'is ready' log || ((SECONDS > deadline)); do sleep 0.1; done
  cat log
  kill -TERM $!
  wait $!
}

smoke uvx --no-index --find-links "$packages" courant-server
uv venv --quiet venv
uv pip install --quiet --python venv "$wheel"
smoke venv/bin/courant
expect 0 'is ready' terminate venv/bin/courant-server

smoke npx --yes "file:$tarball"
echo '{"private": true}' >package.json
npm install --loglevel warn --no-audit --ignore-scripts "$tarball"
smoke npx courant-server
expect 0 'is ready' terminate node_modules/.bin/courant
# Simulates a node_modules directory that was copied from another platform.
mv node_modules/courant-server/binaries/{*,Other-cpu}
expect 126 'is for Other-cpu' node_modules/.bin/courant
