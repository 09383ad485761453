# shellcheck shell=bash
# Sourced by the scripts beside it: where the project, its builds and its binaries are.

HERE="$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")" && pwd)"
PROJECT="$(cd "$HERE/../.." && pwd)"
CONF="$PROJECT/deploy/conf"
# Downloads and tools, which all checkouts on this machine share.
CACHE="${RAFTMQ_CACHE:-$HOME/.cache/raftmq}"
[[ "$CACHE" = /* ]] || CACHE="$PWD/$CACHE"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PROJECT/target}"
BIN_DIR="${RAFTMQ_BIN_DIR:-$CARGO_TARGET_DIR/release}"
# Without a release build, the programs of `build.sh --quick` or `cargo build` are used.
if [ -z "${RAFTMQ_BIN_DIR:-}" ] && [ ! -x "$BIN_DIR/mqbroker" ] && [ -x "$CARGO_TARGET_DIR/debug/mqbroker" ]; then
    BIN_DIR="$CARGO_TARGET_DIR/debug"
fi
# In an unpacked package, confs and programs are in folders beside this one, and there is nothing to build.
if [ -x "$HERE/../lib/mqbroker" ]; then
    CONF="$(cd "$HERE/../conf" && pwd)"
    BIN_DIR="$(cd "$HERE/../lib" && pwd)"
fi
BINARIES=(mqbroker mqnamesrv mqadmin quickstart storetool benchmark)
# The compilers of portable.sh, and the libraries of glibc 2.17.
PORTABLE_TOOLS="$CACHE/portable-toolchain"

die() {
    echo "$(basename "$0"): $*" >&2
    exit 1
}

# Builds the binaries unless all are there.
ensure_built() {
    local name quick=
    for name in "${BINARIES[@]}"; do
        if [ ! -x "$BIN_DIR/$name" ]; then
            [ -z "${RAFTMQ_BIN_DIR:-}" ] || die "$BIN_DIR has no $name"
            [ "$BIN_DIR" != "$CARGO_TARGET_DIR/debug" ] || quick=--quick
            "$PROJECT/deploy/bin/build.sh" $quick >&2 || die "the build failed"
            return
        fi
    done
}
