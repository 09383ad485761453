#!/bin/bash
# Compiles RocksDB's sources, as the crate librocksdb-sys brings them, into FOLDER/librocksdb.a:
#   rocksdb.sh VERSION FOLDER -O2|-O0
#
# The crate's own build script compiles each of some 340 files by itself, and most of that time goes into the headers they share.
# Here a compiler takes several files at once, as RocksDB's own unity build does: less than half the work, with the same flags.
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
set -euo pipefail

[ $# = 3 ] || die "usage: rocksdb.sh VERSION DIRECTORY -O2|-O0"
VERSION="$1" FOLDER="$2" LEVEL="$3"
# With more files in a unit a compiler needs more than 1.5 GB of memory.
FILES_PER_UNIT=14
[ "$LEVEL" != -O0 ] || FILES_PER_UNIT=24

cd "$PROJECT"
cargo fetch --locked --quiet
SOURCES="${CARGO_HOME:-$HOME/.cargo}/registry/src"
CRATE="$(find "$SOURCES" -maxdepth 2 -name "librocksdb-sys-$VERSION" | head -1)"
LZ4="$(find "$SOURCES" -maxdepth 4 -path '*/lz4-sys-*/liblz4/lib' | sort -V | tail -1)"
[ -d "$CRATE/rocksdb" ] && [ -f "$LZ4/lz4.h" ] || die "no sources of RocksDB $VERSION and LZ4 below $SOURCES"

FLAGS=("$LEVEL" -std=c++20 -fPIC -ffunction-sections -fdata-sections -w
    -I "$CRATE/rocksdb/include" -I "$CRATE/rocksdb" -I "$CRATE" -I "$LZ4"
    -DLZ4=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)
case "$("${CXX:-c++}" -dumpmachine)" in
    x86_64-*) FLAGS+=(-march=x86-64 -msse2) ;;
    aarch64-*) FLAGS+=(-march=armv8-a+crc+aes+crypto) ;;
esac

WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT
# RaftMQ does not use these utilities, so the linker would discard them. Using one fails the link.
UNUSED='agg_merge|backup|blob_db|cache_dump|cassandra|fault_injection|persistent_cache|secondary_index'
UNUSED+='|simulator_cache|transactions/(lock|optimistic|pessimistic|transaction|write)'
grep -Ev "^util/build_version.cc$|^utilities/($UNUSED)" "$CRATE/rocksdb_lib_sources.txt" \
    | sed -n 's/^ *\(.*\.cc\) *$/#include "\1"/p' \
    | split -l "$FILES_PER_UNIT" --additional-suffix=.cc - "$WORK/unit-"
cp "$CRATE/build_version.cc" "$WORK"

# The headers that almost every file includes are compiled once for all units, which saves a sixth of the time.
cat >"$WORK/prefix.h" <<'TEXT'
#include <cstdint>
#include "db/db_impl/db_impl.h"
#include "table/block_based/block_based_table_reader.h"
TEXT
"${CXX:-c++}" "${FLAGS[@]}" -x c++-header "$WORK/prefix.h" -o "$WORK/prefix.h.gch"
FLAGS+=(-include "$WORK/prefix.h")

compile() { "${CXX:-c++}" "${@:2}" -c "$1" -o "${1%.cc}.o"; }
export -f compile
find "$WORK" -name '*.cc' -print0 | xargs -0 -P "$(nproc)" -I '{}' bash -c 'compile "$@"' compile '{}' "${FLAGS[@]}"

mkdir -p "$FOLDER"
"${AR:-ar}" crs "$WORK/librocksdb.a" "$WORK"/*.o
mv "$WORK/librocksdb.a" "$FOLDER/librocksdb.a.part" && mv "$FOLDER/librocksdb.a.part" "$FOLDER/librocksdb.a"
