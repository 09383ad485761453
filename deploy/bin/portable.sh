#!/bin/bash
# Builds raftmq for x86_64 or aarch64 so that it needs only glibc 2.17, and prints its directory.
# Further arguments go to cargo. The compilers come from conda-forge, and run on an x86-64 host.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

ARCH="${1:-}"
[[ "$ARCH" =~ ^(x86_64|aarch64)$ ]] || die "the architecture is '$ARCH'; use x86_64 or aarch64"
[ "$(uname -m)" = x86_64 ] || die "portable builds need an x86-64 host, and this is $(uname -m)"

# llvm-tools has to match the LLVM of this Rust, whose profiles it reads in guided.sh.
PACKAGES=({rust,rust-std-aarch64-unknown-linux-gnu}"=1.94.0" "llvm-tools=21"
    gxx_impl_linux-{64,aarch64}"=14.3.0" sysroot_linux-{64,aarch64}"=2.17")
if [ "$(cat "$PORTABLE_TOOLS/packages" 2> /dev/null)" != "${PACKAGES[*]}" ]; then
    INSTALLER="$(command -v micromamba || command -v mamba || command -v conda)" \
        || die "install micromamba, mamba or conda; the compilers come from conda-forge"
    rm -rf "$PORTABLE_TOOLS"
    "$INSTALLER" create -qy -p "$PORTABLE_TOOLS" --override-channels -c conda-forge \
        "${PACKAGES[@]}" >&2
    echo "${PACKAGES[*]}" > "$PORTABLE_TOOLS/packages"
fi

TARGET="$ARCH-unknown-linux-gnu" PREFIX="$ARCH-conda-linux-gnu"
# In a shared directory, each architecture's variables would make cargo rebuild the other's.
export PATH="$PORTABLE_TOOLS/bin:$PATH" CARGO_TARGET_DIR="$CARGO_TARGET_DIR/portable-$ARCH"
export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=x86_64-conda-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-conda-linux-gnu-gcc
export "CC_${TARGET//-/_}=$PREFIX-gcc" "AR_${TARGET//-/_}=$PREFIX-ar"
export "BINDGEN_EXTRA_CLANG_ARGS_${TARGET//-/_}='--sysroot=$PORTABLE_TOOLS/$PREFIX/sysroot'"
cd "$PROJECT"

# The binary names its source files, and must not depend on where they were. A later rule wins.
RUST_FLAGS=() C_FLAGS="" SEPARATOR=$'\x1f'
for rule in "$PROJECT=/raftmq" "${CARGO_HOME:-$HOME/.cargo}=/cargo" "$PORTABLE_TOOLS=/tools" \
    "$CARGO_TARGET_DIR=/target"; do
    RUST_FLAGS+=("--remap-path-prefix=$rule") C_FLAGS+=" '-ffile-prefix-map=$rule'"
done
# The directory of a registry's sources has the name of its host, which may be a mirror.
cargo fetch --locked >&2
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUST_FLAGS+=("--remap-path-prefix=$sources=/crates")
    C_FLAGS+=" '-ffile-prefix-map=$sources=/crates'"
done
CARGO_ENCODED_RUSTFLAGS="${CARGO_ENCODED_RUSTFLAGS:+$CARGO_ENCODED_RUSTFLAGS$SEPARATOR}$(
    IFS="$SEPARATOR" && echo "${RUST_FLAGS[*]}"
)"
export CARGO_ENCODED_RUSTFLAGS CC_SHELL_ESCAPED_FLAGS=1 "CFLAGS_${TARGET//-/_}=$C_FLAGS"

VERSION="$(rocksdb_version "$PROJECT")"
export ROCKSDB_STATIC=1 ROCKSDB_LIB_DIR="$PORTABLE_TOOLS/rocksdb-$VERSION-$ARCH-remapped"
[ -f "$ROCKSDB_LIB_DIR/librocksdb.a" ] \
    || CXX="$PREFIX-g++" AR="$PREFIX-ar" "$HERE/rocksdb.sh" "$VERSION" "$ROCKSDB_LIB_DIR" -O2 >&2
# Rust asks for these two as shared libraries. The linker looks here first, and takes static ones.
echo 'INPUT(-l:libstdc++.a)' > "$ROCKSDB_LIB_DIR/libstdc++.so"
echo 'INPUT(-lgcc_eh -lgcc)' > "$ROCKSDB_LIB_DIR/libgcc_s.so"
# conda-forge's GCC would add its own directory to the binary's search path for libraries.
sed -i 's/-rpath [^ }]*//' "$("$PREFIX-gcc" -print-file-name=specs)"

cargo build --profile dist --locked --package raftmq --target "$TARGET" "${@:2}" >&2
echo "$CARGO_TARGET_DIR/$TARGET/dist"
