# Builds, checksums and signs the files of a tag. They stay with the run: a maintainer publishes
# them. SECURITY.md says how users verify them.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The compilers for the packages come from conda-forge. This one builds only the benchmarks.
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: mamba-org/setup-micromamba@v2
      - run: deploy/bin/setup.sh && apt-get update && apt-get install -y rpm mmdebstrap
      # The benchmarks of the optimization profile run brokers, which reject sends on a full disk.
      - name: Give the benchmarks a disk of their own
        run: |
          truncate --size=32G /scratch.img
          mkfs.ext4 -q /scratch.img
          mkdir /scratch
          mount -o loop,discard /scratch.img /scratch
          chmod 1777 /scratch
          echo TMPDIR=/scratch >> "$GITHUB_ENV"
      - run: deploy/bin/package.sh --portable release
      - run: deploy/container/image.py release
      - uses: actions/upload-artifact@v4
        with:
          name: unsigned
          path: release
          retention-days: 1

  # Only this job can sign, so no build script of a dependency runs with that right.
  sign:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: unsigned
          path: release
      - run: deploy/bin/attest.sh release --keyless
      - uses: actions/upload-artifact@v4
        with:
          name: raftmq-${{ github.ref_name }}
          path: release
