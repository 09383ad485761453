#!/bin/bash
# Builds all binaries into target/release, or below $CARGO_TARGET_DIR. The options are:
#   --quick   into debug, as `cargo build` and the tests do. It is slower, and not for production.
#   --dist    into dist: one program for packages, with link-time optimization and RocksDB's own
#             build, and a link to it for each name. It takes much longer.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

cd "$PROJECT"
case "${1:-}" in
    --dist)
        DIRECTORY=dist
        # Packages get RocksDB as its crate builds it, with that crate's flags for the target.
        ROCKSDB_COMPILE=1 cargo build --profile dist --locked --package raftmq "${@:2}"
        for program in "${BINARIES[@]}"; do
            ln -sf raftmq "$CARGO_TARGET_DIR/dist/$program"
        done
        ;;
    --quick)
        DIRECTORY=debug
        rocksdb_once
        # With --workspace the dependencies get the features that they have in the tests.
        cargo build --locked --workspace --bin=raftmq "${BINARIES[@]/#/--bin=}" "${@:2}"
        ;;
    *)
        DIRECTORY=release
        rocksdb_once
        cargo build --release --locked --workspace --exclude raftmq-sim --bins "$@"
        ;;
esac
echo "built: $CARGO_TARGET_DIR/$DIRECTORY/{$(IFS=,; echo "${BINARIES[*]}")}"
