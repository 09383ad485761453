#!/bin/bash
# Builds all binaries into $CARGO_TARGET_DIR/release (default $HOME/.cache/raftmq/target/release). With one of these options it
# builds a single program that contains all of them, and a link to it for each name:
#   --quick   into quick: compiled in half the time, for a first look. It is slower, and not for production.
#   --dist    into dist: for packages, with link-time optimization and RocksDB's own build. It takes much longer.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
set -euo pipefail

cd "$PROJECT"
claim_target
# Packages get RocksDB as its crate builds it, with that crate's flags for the target.
if [ "${1:-}" = --dist ]; then
    unset ROCKSDB_LIB_DIR
else
    rocksdb_once "${1:-}"
fi
case "${1:-}" in
    --quick | --dist)
        PROFILE="${1#--}"
        cargo build --profile "$PROFILE" --locked --package raftmq "${@:2}"
        for program in "${BINARIES[@]}"; do
            ln -sf raftmq "$CARGO_TARGET_DIR/$PROFILE/$program"
        done
        echo "built: $CARGO_TARGET_DIR/$PROFILE/{$(IFS=,; echo "${BINARIES[*]}")}"
        exit
        ;;
esac
cargo build --release --locked --workspace --exclude raftmq-sim --bins "$@"
echo "built: $CARGO_TARGET_DIR/release/{$(IFS=,; echo "${BINARIES[*]}")}"
