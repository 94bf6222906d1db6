# Runs the checks for every push and pull request. For a tag, it then builds the packages and keeps
# them as workflow artifacts. It publishes nothing and uses no secrets.
name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The checks install Debian packages. On Ubuntu, some of them are only available as snaps.
    container:
      image: docker.io/library/rust:1.100.1-bookworm
      # The tests mount file systems and create network namespaces. --init reaps orphaned processes.
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # Debian 12 has Node.js 18, which is too old for the dashboard and the TypeScript SDK.
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
          generate-run-shell: false
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update -q
          apt-get install -q -y --no-install-recommends python3-venv
      - run: .ci/run

  binaries:
    name: binary and Debian package (${{ matrix.arch }})
    if: github.ref_type == 'tag'
    needs: checks
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The Debian package requires a C library at least as new as the one that it was built with.
    container: docker.io/library/rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The version of the Debian package includes the number of commits.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask static
      - run: cargo xtask deb
      - name: Archive the binary, because artifacts do not keep file permissions
        env:
          ARCH: ${{ matrix.arch }}
        run: tar -czf "target/courant-linux-$ARCH.tar.gz" LICENSE-* -C target/static courant
      - uses: actions/upload-artifact@v6
        with:
          name: binary-linux-${{ matrix.arch }}
          path: target/courant-linux-${{ matrix.arch }}.tar.gz
          if-no-files-found: error
      - uses: actions/upload-artifact@v6
        with:
          name: debian-${{ matrix.arch }}
          path: target/debian/*.deb
          if-no-files-found: error

  packages:
    name: wheel and npm package (${{ matrix.platform }})
    # This is the only job on macOS, so it also runs between releases.
    if: github.ref_type == 'tag' || github.ref_name == github.event.repository.default_branch
    needs: checks
    strategy:
      fail-fast: false
      matrix:
        # The Linux packages can require a C library as new as the one that they were built with.
        include:
          - platform: linux-amd64
            runner: ubuntu-24.04
            container: docker.io/library/rust:1.100.1-bookworm
          - platform: linux-arm64
            runner: ubuntu-24.04-arm
            container: docker.io/library/rust:1.100.1-bookworm
          - platform: macos-arm64
            runner: macos-15
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: astral-sh/setup-uv@v7
        with:
          enable-cache: false
      - run: rustup toolchain install
      - run: COURANT_COMMIT="$GITHUB_SHA" packaging/build-packages.sh
      - run: packaging/checks/packages.sh
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.platform }}
          path: target/packages
          if-no-files-found: error

  image:
    name: image (${{ matrix.arch }})
    if: github.ref_type == 'tag'
    needs: checks
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build -f Containerfile --build-arg COURANT_COMMIT="$GITHUB_SHA" -t localhost/courant .
      - run: docker run --rm localhost/courant --version
      - run: docker save --output courant-image.tar localhost/courant
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ matrix.arch }}
          path: courant-image.tar
          if-no-files-found: error

  sdks:
    name: SDK packages
    if: github.ref_type == 'tag'
    needs: checks
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: mkdir -p target/sdks
      - name: Python
        run: python3 -m pip wheel --no-deps --wheel-dir target/sdks ./sdk/python
      - name: TypeScript
        working-directory: sdk/typescript
        run: |
          npm ci --ignore-scripts
          npm pack --pack-destination ../../target/sdks
      - name: Rust
        run: |
          cargo package --locked --no-verify -p courant-wire -p courant-client
          cp target/package/*.crate target/sdks
      # Neither Go nor PHP has a version in its manifest, so both use that of the Rust client.
      - name: Go and PHP
        run: |
          version=$(cargo pkgid -p courant-client | sed 's/.*[#@]//')
          git archive --prefix courant-go/ --output "target/sdks/courant-go-$version.tar.gz" HEAD:sdk/go
          cd sdk/php
          composer config version "$version"
          composer archive --format tar --dir ../../target/sdks --file "courant-php-$version"
      - uses: actions/upload-artifact@v6
        with:
          name: sdks
          path: target/sdks
          if-no-files-found: error
