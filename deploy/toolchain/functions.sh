# shellcheck shell=bash
# Sourced by the scripts that build or test: the number of jobs, RocksDB, and downloaded tools.
# shellcheck source=deploy/bin/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../bin/common.sh"

# setup.sh puts Go there if the distribution's is too old.
GO_ROOT="$CACHE/go-toolchain"
export PATH="$GO_ROOT/bin:$PATH"

# Prints the bytes that a build may use: the available memory, or a lower limit of this process's
# cgroup or of one above it. The argument is the root directory, which tests replace.
memory_bytes() {
    local controllers group
    {
        echo $(($(awk '$1 == "MemAvailable:" { print $2 }' "$1/proc/meminfo") * 1024))
        while IFS=: read -r _ controllers group; do
            [[ "$controllers" =~ ^(memory)?$ ]] || continue
            while true; do
                cat "$1/sys/fs/cgroup/$controllers$group"/memory.{max,limit_in_bytes} || true
                [ -n "$group" ] || break
                group="${group%/*}"
            done
        done < "$1/proc/self/cgroup"
    } 2> /dev/null | grep -Ex '[0-9]+' | sort -n | sed -n 1p
}

# Prints how many compilers may run at once: CARGO_BUILD_JOBS, or one for each core that has 2 GiB.
# The argument is that of memory_bytes.
build_jobs() {
    local jobs="${CARGO_BUILD_JOBS:-}" cores
    if [[ ! "$jobs" =~ ^[1-9][0-9]*$ ]]; then
        cores="$(nproc)" jobs=$(($(memory_bytes "$1") >> 31))
        jobs=$((jobs > cores ? cores : jobs < 1 ? 1 : jobs))
    fi
    echo "$jobs"
}
export CARGO_BUILD_JOBS="${CARGO_BUILD_JOBS:-$(build_jobs /)}"
# With huge pages in its allocator, jemalloc, rustc takes a tenth less time. RaftMQ ignores this.
export MALLOC_CONF="${MALLOC_CONF-thp:always,metadata_thp:always}"

# download NAME DIRECTORY: unpacks NAME's packages of conda-forge.txt into an emptied directory.
# It uses the conda project's library rattler, so that no conda has to be installed.
download() {
    local rattler="$CACHE/py-rattler-0.30.2" here="$PROJECT/deploy/toolchain"
    [ "$(uname -m)" = x86_64 ] || return 1
    if [ ! -d "$rattler" ]; then
        rm -rf "$rattler.part"
        PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --retries 1 --timeout 20 \
            --only-binary :all: --target "$rattler.part" "py-rattler==${rattler##*-}" || return
        mv -T "$rattler.part" "$rattler" || return
    fi
    rm -rf "$2" && mkdir -p "$2" \
        && PYTHONPATH="$rattler" python3 -B "$here/download.py" "$here/conda-forge.txt" "$1" "$2"
}

# The version of librocksdb-sys that a source tree uses. RocksDB's version follows its plus sign.
rocksdb_version() {
    awk '/^name = "librocksdb-sys"$/ { getline; gsub(/version = |"/, ""); print }' "$1/Cargo.lock"
}

# Prints the directory with the sources of this version of librocksdb-sys.
rocksdb_sources() {
    (cd "$PROJECT" && cargo fetch --locked) >&2 || return
    find "${CARGO_HOME:-$HOME/.cargo}/registry/src" -maxdepth 2 -name "librocksdb-sys-$1" \
        -print -quit
}

# download_rocksdb VERSION DIRECTORY: provides conda-forge's RocksDB and the libraries that it
# calls. All are static, so the binaries run without the cache, and on other machines.
download_rocksdb() (
    download "rocksdb-${1#*+}" "$2/download" && crate="$(rocksdb_sources "$1")" \
        && cd "$2/download" || return
    # conda-forge has no static Snappy, and the crate's lacks an overload of later versions. RaftMQ
    # never selects Snappy, so it needs no optimization.
    echo '#include "snappy.h"
        namespace snappy { size_t Compress(Source* a, Sink* b) { return Compress(a, b, {}); } }' \
        > snappy-overload.cc
    c++ -std=c++11 -fPIC -ffunction-sections -w -DNDEBUG -I "$crate/snappy" -I "$crate" \
        -c "$crate"/snappy/snappy{,-sinksource}.cc snappy-overload.cc || return
    {
        echo "create librocksdb.a"
        printf 'addlib lib/lib%s.a\n' rocksdb z zstd
        printf 'addmod %s\n' snappy*.o
        echo save
    } | ar -M || return
    # The system's libstdc++ may be too old, and the linker finds this one first. librocksdb.a comes
    # last, because it marks a complete directory.
    mv lib/gcc/*/*/libstdc++.a librocksdb.a ..
)

# Provides RocksDB in the cache, and has every cargo command in this checkout link it from there.
# Cargo would compile it for each profile and each selection of packages, for ten minutes or more.
rocksdb_once() {
    local version
    version="$(rocksdb_version "$PROJECT")"
    export ROCKSDB_STATIC=1 ROCKSDB_LIB_DIR="$CACHE/rocksdb-$version"
    [ -f "$ROCKSDB_LIB_DIR/librocksdb.a" ] || (
        mkdir -p "$ROCKSDB_LIB_DIR"
        exec 9> "$ROCKSDB_LIB_DIR/lock"
        flock 9
        if [ ! -f "$ROCKSDB_LIB_DIR/librocksdb.a" ] \
            && ! download_rocksdb "$version" "$ROCKSDB_LIB_DIR"; then
            echo "No prebuilt RocksDB is available. Compiling it once; two cores take 8 minutes."
            "$HERE/rocksdb.sh" "$version" "$ROCKSDB_LIB_DIR" -O2 || exit
        fi
        rm -rf "$ROCKSDB_LIB_DIR"/{download,unfinished-*}
    ) >&2 || die "cannot build RocksDB"
    configure_cargo
}

configure_cargo() {
    local file="$PROJECT/.cargo/config.toml" text quoted="${ROCKSDB_LIB_DIR//\\/\\\\}"
    local mark="# Written by deploy/bin/setup.sh. Run it again if the linker finds no RocksDB."
    text="$(printf '[env]\nROCKSDB_STATIC = "1"\nROCKSDB_LIB_DIR = "%s"' "${quoted//\"/\\\"}")"
    if [ ! -e "$file" ]; then
        # The scripts also work in a read-only checkout, because they export the variables.
        [ ! -w "$PROJECT" ] || { mkdir -p "${file%/*}" && echo "$mark"$'\n'"$text" > "$file"; }
    elif grep -qxF "${text##*$'\n'}" "$file"; then
        return
    elif [ "$(head -1 "$file")" = "$mark" ]; then
        # Only this line changes, because the user may have added others.
        LINE="${text##*$'\n'}" awk '{ print /^ROCKSDB_LIB_DIR/ ? ENVIRON["LINE"] : $0 }' "$file" \
            > "$file.new" && mv "$file.new" "$file"
    else
        printf 'For cargo to use the prebuilt RocksDB, put this into %s:\n%s\n' "$file" "$text" >&2
    fi
}
