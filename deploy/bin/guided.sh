#!/bin/bash
# Builds the portable raftmq for x86_64 with profile-guided optimization, and prints its directory.
# A first build counts its branches under the benchmarks, and a second one is optimized for them.
# The counts differ from run to run, so `guided.sh PROFILE` takes those of an earlier one.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

[ $# -le 1 ] || die "usage: guided.sh [PROFILE]"
WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT

# build FLAG...: runs portable.sh with these flags for rustc. Values are not profiled, because a
# process would write them only in an exit handler.
build() {
    local IFS=$'\x1f'
    CARGO_ENCODED_RUSTFLAGS="$*$IFS-Cllvm-args=-disable-vp" "$HERE/portable.sh" x86_64
}

if [ $# = 1 ]; then
    build "-Cprofile-use=$(realpath -e -- "$1")"
    exit
fi

# Brokers run no exit handlers, so their counters have to be in a mapped file: see %c below.
# Such a build keeps unused code, which refers to parts of RocksDB that rocksdb.sh omits.
COUNTING="$(build -Cprofile-generate -Cllvm-args=-runtime-counter-relocation -Cdebuginfo=0 \
    -Clink-arg=-Wl,--gc-sections,--unresolved-symbols=ignore-all)"
for program in raftmq "${BINARIES[@]}"; do
    ln -s "$COUNTING/raftmq" "$WORK/$program"
done

"$HERE/cargo.sh" build --locked --workspace --bin bench >&2
train() {
    env --chdir="$WORK" LLVM_PROFILE_FILE="$WORK/%p%c.profraw" RAFTMQ_BIN_DIR="$WORK" \
        "$CARGO_TARGET_DIR/debug/bench" "$@" >&2
}
train --sides ours --seconds 1
train --sides grpc,tls --seconds 3 --works none --callers 1,64
# Code that runs once for each entry would otherwise look cold beside code for each message.
train --sides ours --seconds 30 --works none --callers 1

# With --sparse, a function that did not run is optimized as usual, instead of for size.
PROFILE="$(dirname "$COUNTING")/raftmq.profdata"
"$PORTABLE_TOOLS/bin/llvm-profdata" merge --sparse --output "$PROFILE" "$WORK"/*.profraw
build "-Cprofile-use=$PROFILE"
