#!/usr/bin/env bash
# Builds the wheel and the npm package for this machine, in target/packages. It needs Rust, a C
# compiler, uv, npm and unzip. Arguments go to `maturin build`, for example `--profile dev`.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
packages=$root/target/packages
platform=$(uname -s)-$(uname -m)
for tool in cargo uvx npm unzip; do
  command -v "$tool" >/dev/null || { echo "cannot find $tool: install it first" >&2; exit 1; }
done
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf "$packages"

cd "$root/packaging/wheel"
uvx maturin@1.17.3 build --out "$packages" "$@"

# The npm package gets the wheel's binary and README.
cp -R ../npm/. README.md "$root"/LICENSE-* "$work"
cd "$work"
mkdir binaries
unzip -qj "$packages"/*.whl '*/scripts/courant' -d "binaries/$platform"
version=$(bin/courant --version | cut -d ' ' -f 2)
npm pkg set "version=$version" "os[]=$(node -p process.platform)" "cpu[]=$(node -p process.arch)"
case $(ls "$packages") in *manylinux*) npm pkg set 'libc[]=glibc' ;; esac
npm pack --loglevel warn >/dev/null
mv ./*.tgz "$packages/courant-server-$version-$platform.tgz"
ls "$packages"/*
