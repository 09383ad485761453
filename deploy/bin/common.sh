# shellcheck shell=bash
# Sourced by the scripts beside it: where the project, its builds and its binaries are.

HERE="$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")" && pwd)"
PROJECT="$(cd "$HERE/../.." && pwd)"
CONF="$PROJECT/deploy/conf"
# Outside of the clone, so that a fresh clone on the same machine need not build everything again.
CACHE="${RAFTMQ_CACHE:-$HOME/.cache/raftmq}"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$CACHE/target}"
BIN_DIR="${RAFTMQ_BIN_DIR:-$CARGO_TARGET_DIR/release}"
# If there is only a build of `build.sh --quick`, its programs are used.
if [ -z "${RAFTMQ_BIN_DIR:-}" ] && [ ! -x "$BIN_DIR/mqbroker" ] && [ -x "$CARGO_TARGET_DIR/quick/mqbroker" ]; then
    BIN_DIR="$CARGO_TARGET_DIR/quick"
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

# Cargo considers a crate built if its files are older than the build, even if another checkout was
# built. So after a change of checkout, all files have to be newer.
claim_target() {
    mkdir -p "$CARGO_TARGET_DIR"
    if [ "$(cat "$CARGO_TARGET_DIR/checkout" 2> /dev/null)" != "$PROJECT" ]; then
        find "$PROJECT" -name .git -prune -o -type f -writable -exec touch {} +
        echo "$PROJECT" > "$CARGO_TARGET_DIR/checkout"
    fi
}

# The version of librocksdb-sys that a source tree uses.
rocksdb_version() {
    awk '/^name = "librocksdb-sys"$/ { getline; gsub(/version = |"/, ""); print }' "$1/Cargo.lock"
}

# RocksDB's C++ is the longest part of a build and uses none of this project's code, yet cargo would build it again for every other
# choice of packages (their features reach its build script). So it is built once, kept beside all builds, and linked from there.
# `rocksdb_once --quick` compiles without optimisation, in half the time; if there is an optimised library already, it uses that.
rocksdb_once() {
    local version level=-O2
    version="$(rocksdb_version "$PROJECT")"
    export ROCKSDB_STATIC=1 ROCKSDB_LIB_DIR="$CACHE/rocksdb-$version"
    [ ! -f "$ROCKSDB_LIB_DIR/librocksdb.a" ] || return 0
    if [ "${1:-}" = --quick ]; then
        ROCKSDB_LIB_DIR+=-quick level=-O0
        [ ! -f "$ROCKSDB_LIB_DIR/librocksdb.a" ] || return 0
    fi
    echo "building RocksDB $version (once; it takes some minutes)"
    "$PROJECT/deploy/bin/rocksdb.sh" "$version" "$ROCKSDB_LIB_DIR" "$level"
}

# Builds the binaries unless all are there.
ensure_built() {
    local name
    for name in "${BINARIES[@]}"; do
        if [ ! -x "$BIN_DIR/$name" ]; then
            [ -z "${RAFTMQ_BIN_DIR:-}" ] || die "$BIN_DIR has no $name"
            "$PROJECT/deploy/bin/build.sh" >&2 || die "the build failed"
            return
        fi
    done
}
