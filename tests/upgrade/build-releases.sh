#!/bin/bash
# Builds the binaries of earlier releases from git history, unless the upgrade tests find them.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../deploy/toolchain/functions.sh"
set -euo pipefail

WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT
export CARGO_TARGET_DIR="$WORK/target" CARGO_INCREMENTAL=0 CARGO_PROFILE_RELEASE_DEBUG=false
export CARGO_PROFILE_RELEASE_OPT_LEVEL="${CARGO_PROFILE_RELEASE_OPT_LEVEL:-1}"

for release in format-1:de197e9 format-2:a7e3f59 format-5:a37dd0e format-13:f32c52e \
    format-14:54caefee; do
    name="${release%:*}" commit="${release#*:}"
    if [ -x "$CACHE/releases/$name/quickstart" ] || [ -d "${RAFTMQ_RELEASES:-/nonexistent}/$name" ]; then
        continue
    fi
    git -C "$PROJECT" cat-file -e "$commit^{commit}" \
        || die "this clone lacks commit $commit: run git fetch --unshallow"
    mkdir -p "$WORK/$name" "$CACHE/releases/$name"
    # Without -m the files would be older than the previous build, which cargo would then reuse.
    git -C "$PROJECT" archive "$commit" | tar -xm -C "$WORK/$name"
    (
        if [ "$(rocksdb_version "$WORK/$name")" = "$(rocksdb_version "$PROJECT")" ]; then
            rocksdb_once
        fi
        cd "$WORK/$name"
        cargo build --release --locked --bins -p raftmq-broker -p raftmq-namesrv -p raftmq-admin
    )
    # quickstart comes last, because it marks a complete set.
    install "$WORK"/target/release/{mqbroker,mqnamesrv,mqadmin,quickstart} "$CACHE/releases/$name"
done
