#!/bin/bash
# Compiles RocksDB's sources, as the crate librocksdb-sys brings them, into FOLDER/librocksdb.a:
#   rocksdb.sh VERSION FOLDER -O2|-O0
#
# The crate's own build script compiles each of some 340 files by itself, and most of that time goes into the headers they share.
# Here a compiler takes several files at once, as RocksDB's own unity build does: less than half the work, with the same flags.
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

[ $# = 3 ] || die "usage: rocksdb.sh VERSION DIRECTORY -O2|-O0"
VERSION="$1" FOLDER="$2" LEVEL="$3"
# With more files in a unit a compiler needs more than 1.5 GB of memory.
FILES_PER_UNIT=14
[ "$LEVEL" != -O0 ] || FILES_PER_UNIT=24

CRATE="$(rocksdb_sources "$VERSION")"
SOURCES="${CARGO_HOME:-$HOME/.cargo}/registry/src"
LZ4="$(find "$SOURCES" -maxdepth 4 -path '*/lz4-sys-*/liblz4/lib' | sort -V | tail -1)"
[ -d "$CRATE/rocksdb" ] && [ -f "$LZ4/lz4.h" ] || die "no sources of RocksDB $VERSION and LZ4 below $SOURCES"

FLAGS=("$LEVEL" -std=c++20 -fPIC -ffunction-sections -fdata-sections -w
    -I "$CRATE/rocksdb/include" -I "$CRATE/rocksdb" -I "$CRATE" -I "$LZ4"
    -DLZ4=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)
# The library names its source files, and must not depend on where they were.
FLAGS+=("-ffile-prefix-map=$FOLDER=/rocksdb-units" "-ffile-prefix-map=${CRATE%/*}=/crates")
case "$("${CXX:-c++}" -dumpmachine)" in
    x86_64-*) FLAGS+=(-march=x86-64 -msse2) ;;
    aarch64-*) FLAGS+=(-march=armv8-a+crc+aes+crypto) ;;
esac

# An interrupted build continues with the units that have no object file here yet.
mkdir -p "$FOLDER/unfinished$LEVEL"
WORK="$(cd "$FOLDER/unfinished$LEVEL" && pwd)"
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

compile() {
    local work="${1%/*}" object="${1%.cc}.o" units objects
    [ ! -f "$object" ] || return 0
    # After exit code 255, xargs starts no further compiler.
    "${CXX:-c++}" "${@:2}" -c "$1" -o "$object.part" && mv "$object.part" "$object" || return 255
    units=("$work"/*.cc) objects=("$work"/*.o)
    echo "RocksDB: ${#objects[@]} of ${#units[@]} units compiled"
}
export -f compile
find "$WORK" -name '*.cc' -print0 | xargs -0 -P "$(build_jobs /)" -I '{}' bash -c 'compile "$@"' compile '{}' "${FLAGS[@]}" \
    || die "a compiler failed; if it ran out of memory, run this again with CARGO_BUILD_JOBS=1"

rm -f "$WORK/librocksdb.a"
"${AR:-ar}" crsD "$WORK/librocksdb.a" "$WORK"/*.o
mv "$WORK/librocksdb.a" "$FOLDER"
rm -r "$WORK"
