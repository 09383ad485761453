#!/bin/bash
# Installs what is missing to build RaftMQ on Debian or Ubuntu, and points cargo to a prebuilt RocksDB.
#   --compilers    leaves out RocksDB, for build.sh --dist
#   --first-tier   also installs what a plain test.sh needs
#   --tests        also installs what all tests need
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

case "${1:-}" in
    "" | --compilers) TESTS=false ALL_TESTS=false ;;
    --first-tier) TESTS=true ALL_TESTS=false ;;
    --tests) TESTS=true ALL_TESTS=true ;;
    *) die "usage: setup.sh [--compilers | --first-tier | --tests]" ;;
esac

[ "$(uname -s) $(getconf LONG_BIT)" = "Linux 64" ] \
    || die "RaftMQ needs 64-bit Linux, and this is $(uname -sm). Use a container or a virtual machine: docs/install.md#platforms"

# Debian leaves sbin out of an ordinary user's PATH.
has() { PATH="$PATH:/usr/sbin" command -v "$1" >/dev/null 2>&1; }

PACKAGES=()

# need COMMAND PACKAGE: the package is wanted unless the command is there.
need() { has "$1" || PACKAGES+=("$2"); }

# The newest package of the distribution whose name matches a pattern, e.g. libclang1-19.
newest_package() { apt-cache pkgnames | grep -E "$1" | sort -V | tail -1; }

apt() {
    local command=(apt-get -qq -o Dpkg::Use-Pty=0 "$@")
    if [ "$(id -u)" = 0 ]; then
        DEBIAN_FRONTEND=noninteractive "${command[@]}"
    elif has sudo; then
        sudo DEBIAN_FRONTEND=noninteractive "${command[@]}"
    else
        die "missing: ${MISSING[*]}. Install them, or run this as root."
    fi
}

# from_conda_forge NAME PATH TARGET: installs a file or directory of a package that Debian lacks.
from_conda_forge() {
    if download "$1" "$CACHE/unfinished-$1"; then
        mkdir -p "${3%/*}"
        rm -rf "$3"
        mv "$CACHE/unfinished-$1/$2" "$3"
    else
        echo "setup: cannot download $1; put it on the PATH for the tests that need it"
    fi
    rm -rf "$CACHE/unfinished-$1"
}

# is_at_least VERSION MINIMUM
is_at_least() { printf '%s\n' "$2" "$1" | sort -CV; }

need gcc gcc
need g++ g++
need ps procps
need setsid util-linux
need git git
# libclang generates RocksDB's bindings, with the headers that come with it. The build finds Debian's libclang
# without LIBCLANG_PATH. This script does not set that variable: cargo builds RocksDB again when its value changes.
LIBCLANG_WANTED=true
if [ -n "${LIBCLANG_PATH:-}" ]; then
    LIBCLANG_WANTED=false
else
    for headers in /usr/lib/llvm-*/lib/clang/*/include/stddef.h; do
        if ls "${headers%%/lib/clang/*}"/lib/libclang*.so* >/dev/null 2>&1; then
            LIBCLANG_WANTED=false
        fi
    done
fi
# pip fetches the published Python client, and the library that downloads RocksDB. A build can do
# without it, so it is installed for a build only if that is possible and saves compiling RocksDB.
saves_compiling() {
    [ "$1 $(uname -m)" = " x86_64" ] && has apt-get && { [ "$(id -u)" = 0 ] || has sudo; } \
        && [ ! -f "$CACHE/rocksdb-$(rocksdb_version "$PROJECT")/librocksdb.a" ]
}
if $TESTS || saves_compiling "${1:-}"; then
    python3 -m pip --version >/dev/null 2>&1 || PACKAGES+=(python3 python3-pip ca-certificates)
fi
if $TESTS; then
    need javac default-jdk-headless
    need mvn maven
    need go golang-go
fi
if $ALL_TESTS; then
    need shellcheck shellcheck
    need checkstyle checkstyle
    need npm npm
    # A test has keepalived move a virtual IP to the leader.
    need keepalived keepalived
    need curl curl
    need haproxy haproxy
    need jq jq
    need valgrind valgrind
    need ip iproute2
    # The Helm chart's tests run kube-proxy, and the image's awk.
    need nft nftables
    need mawk mawk
    need openssl openssl
    # For the web console. Ubuntu has it only as a snap; without it those tests are skipped.
    ! grep -qsx ID=debian /etc/os-release || need chromium chromium
fi

if [ ${#PACKAGES[@]} -gt 0 ] || $LIBCLANG_WANTED; then
    MISSING=("${PACKAGES[@]}")
    ! $LIBCLANG_WANTED || MISSING+=(libclang)
    has apt-get || die "missing: ${MISSING[*]}. Only apt-get is known to this script: install them by hand."
    echo "setup: apt-get update"
    apt update
    if $LIBCLANG_WANTED; then
        version="$(newest_package '^libclang1-[0-9]+$')"
        [ -n "$version" ] || die "this distribution has no package libclang1-N"
        PACKAGES+=("$version" "libclang-common-${version##*-}-dev")
    fi
    echo "setup: installing ${PACKAGES[*]}"
    apt install -y --no-install-recommends "${PACKAGES[@]}"
fi

WANTED="$(sed -nE 's/^rust-version = "([0-9.]+)"/\1/p' "$PROJECT/Cargo.toml")"
if ! has cargo || ! has rustc; then
    die "no Rust toolchain: install Rust $WANTED or newer (https://www.rust-lang.org/tools/install) and run this again"
fi
FOUND="$(rustc --version | awk '{ print $2 }')"
is_at_least "${FOUND%%-*}" "$WANTED" || die "rustc is $FOUND, $WANTED or newer is needed (rustup update)"
[ "${1:-}" = --compilers ] || rocksdb_once
if $TESTS; then
    for component in rustfmt clippy; do
        if ! cargo "${component/rustfmt/fmt}" --version >/dev/null 2>&1; then
            has rustup || die "cargo has no $component: install it with your toolchain"
            echo "setup: rustup component add $component"
            rustup component add "$component"
        fi
    done
    if ! has java || [ "$(java -version 2>&1 | sed -nE '1s/.*"(1\.)?([0-9]+).*/\2/p')" -lt 11 ]; then
        die "java is missing or older than 11"
    fi
fi
if $ALL_TESTS; then
    # The archive's S3 server.
    "$PROJECT/tests/seaweedfs.sh" find > /dev/null 2>&1 || from_conda_forge seaweedfs bin/weed "$CACHE/seaweedfs/weed"
    for tool in cargo-deny actionlint; do
        has $tool || [ -x "$CACHE/$tool/$tool" ] || from_conda_forge $tool bin/$tool "$CACHE/$tool/$tool"
    done
    # Debian 12's Go 1.19 is enough only for the first tier, and cannot fetch a newer toolchain.
    GO_WANTED="$(find "$PROJECT"/{tests,examples} -name go.mod -exec sed -n 's/^go //p' {} + | sort -V | tail -1)"
    has_go() { hash -r && is_at_least "$(go env GOVERSION | sed 's/^go//')" "$GO_WANTED"; }
    has_go || from_conda_forge go go "$GO_ROOT"
    has_go || echo "setup: the linters and the Go SDK's tests need Go $GO_WANTED or newer"
fi
echo "setup: rustc $FOUND, $(gcc --version | head -1)$($TESTS && echo ", $(java -version 2>&1 | head -1), $(go version)")"
