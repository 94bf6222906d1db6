#!/usr/bin/env bash
# Installs the development tools into $WORK/venv, unless they are already there.
set -euo pipefail
if ! cmp -s requirements-dev.txt "$WORK/venv/installed.txt"; then
    python3 -m venv --clear "$WORK/venv"
    "$WORK/venv/bin/pip" install --quiet --no-compile --requirement requirements-dev.txt
    cp requirements-dev.txt "$WORK/venv/installed.txt"
fi
"$WORK/venv/bin/python" -m compileall -q src tools
