name: Full suite

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed that a failed shard has printed. Without it, each shard chooses a fresh one.
        required: false

permissions:
  contents: read

jobs:
  shard:
    name: Shard ${{ matrix.shard }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    container:
      # .ci/install uses Debian's packages. Tests create network namespaces and mount small disks.
      image: node:current-bookworm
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
      - run: bash .ci/install
      - run: npm run test:full -- --shard ${{ matrix.shard }}/${{ strategy.job-total }}
        env:
          QUORATE_SEED: ${{ inputs.seed }}
