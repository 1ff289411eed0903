name: Gate

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  linux:
    name: Node.js ${{ matrix.node }}
    runs-on: ubuntu-latest
    # The gate takes at most 30 minutes. The rest is for installing its programs.
    timeout-minutes: 35
    strategy:
      fail-fast: false
      matrix:
        # The oldest version on which Quorate starts (bin/pinned-node.mjs), and the newest one.
        node: ["24.15.0", "current"]
    container:
      # .ci/install uses Debian's packages. Tests create network namespaces and mount small disks.
      image: node:${{ matrix.node }}-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build released versions from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/cache@v4
        with:
          path: ~/.cache/quorate/bin
          key: programs-${{ hashFiles('.ci/install') }}
      - run: bash .ci/run

  macos:
    name: Smoke test on macOS
    runs-on: macos-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: current
          package-manager-cache: false
      - run: npm test -- src/log src/embedded/embedded-database.test.ts test/clients/libsql-client.test.ts test/acks.test.ts
