#!/bin/bash
# `raftmq try ACTION`, under the name that RocketMQ's tutorials use. See fast-try.sh help.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/bin/common.sh
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/common.sh"

# BIN_DIR may hold an earlier release. A build of this checkout then starts that release's servers.
for dir in "$BIN_DIR" "$CARGO_TARGET_DIR"/{release,debug}; do
    if "$dir/raftmq" try help >/dev/null 2>&1; then
        RAFTMQ_BIN_DIR="$BIN_DIR" exec "$dir/raftmq" try --from-script "$CONF" "$@"
    fi
done
[ -z "${RAFTMQ_BIN_DIR:-}" ] || die "$BIN_DIR has no raftmq 0.9.0 or later; run $HERE/build.sh"
"$HERE/build.sh" >&2 || die "the build failed"
exec "$CARGO_TARGET_DIR/release/raftmq" try --from-script "$CONF" "$@"
