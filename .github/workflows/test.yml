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
    timeout-minutes: 360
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
      # For the tools of the Kubernetes tests.
      - uses: mamba-org/setup-micromamba@v2
        if: ${{ matrix.shard == 'compat' }}
      - name: Cache RocksDB, the earlier releases and the tools
        uses: actions/cache@v4
        with:
          path: /cache
          key: ${{ matrix.shard }}-${{ matrix.rust }}-${{ hashFiles('Cargo.lock', 'deploy/toolchain/*', 'deploy/bin/setup.sh', 'tests/upgrade/build-releases.sh') }}
          restore-keys: ${{ matrix.shard }}-${{ matrix.rust }}-
      - name: Cache the compiled dependencies
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.shard }}
          cache-on-failure: true
      # Brokers delete messages early on a disk that is over 85 % full, as a runner's can be. The
      # file is sparse, and takes only the space that the tests use at a time.
      - name: Give the tests a disk of their own
        if: ${{ matrix.shard != 'checks' }}
        run: |
          truncate --size=32G /scratch.img
          mkfs.ext4 -q /scratch.img
          mkdir /scratch
          mount -o loop,discard /scratch.img /scratch
          chmod 1777 /scratch
          echo TMPDIR=/scratch >> "$GITHUB_ENV"
      # Some long compat cases need a container engine, which this job lacks. The summary lists them.
      - name: Make a skipped test fail
        if: ${{ env.TIER == '--all' || matrix.shard != 'compat' }}
        run: echo RAFTMQ_TESTS_COMPLETE=1 >> "$GITHUB_ENV"
      - run: deploy/bin/test.sh "$TIER" ${{ matrix.steps }}
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.shard }}
          path: target/test-logs
