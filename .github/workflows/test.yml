# Runs all tests for every change, and the long ones every night. All logic is in test.sh, so that a
# failure can be repeated on any machine with the command that the job shows.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.shard }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        # The compiler whose clippy and rustfmt decide. No other file names it.
        rust: ["1.95.0"]
        shard: [checks, unit, system, compat]
        include:
          - shard: checks
            steps: --only format --only clippy --only doc --only lint --only deny --only tools
          - shard: unit
            steps: --only build --only unit --only sim
          - shard: system
            steps: --only system
          - shard: compat
            steps: --only compat --only bench
    container:
      # Debian packages Chromium, and Ubuntu does not. The tests create network namespaces and mounts.
      image: rust:${{ matrix.rust }}-bookworm
      options: --privileged --init
    env:
      RAFTMQ_CACHE: /cache
      CARGO_TARGET_DIR: /target
      CARGO_INCREMENTAL: "0"
      TIER: ${{ github.event_name == 'schedule' && '--full' || '--all' }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # For the programs that Debian does not package.
      - uses: mamba-org/setup-micromamba@v2
      - name: Cache RocksDB, the earlier releases and the tools
        uses: actions/cache@v4
        with:
          path: /cache
          key: ${{ matrix.shard }}-${{ matrix.rust }}-${{ hashFiles('Cargo.lock', 'deploy/bin/*.sh', 'tests/upgrade/build-releases.sh') }}
          restore-keys: ${{ matrix.shard }}-${{ matrix.rust }}-
      # Some long compat cases need a container engine, which this job lacks. The summary lists them.
      - name: Make a skipped test fail
        if: ${{ env.TIER == '--all' || matrix.shard != 'compat' }}
        run: echo RAFTMQ_TESTS_COMPLETE=1 >> "$GITHUB_ENV"
      - run: deploy/bin/test.sh "$TIER" ${{ matrix.steps }}
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.shard }}
          path: /target/test-logs
