#!/bin/bash
# Builds packages that need no toolchain; docs/install.md lists them. They are for this machine's
# architecture and libraries or, with --portable, for x86-64 and ARM64 with glibc 2.17.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/common.sh"
set -euo pipefail

PORTABLE=false TO=""
for word in "$@"; do
    if [ "$word" = --portable ]; then
        PORTABLE=true
    elif [[ -z "$TO" && "$word" != -* ]]; then
        TO="$word"
    else
        die "usage: package.sh [--portable] [DIRECTORY]; the default is $CARGO_TARGET_DIR/package"
    fi
done
mkdir -p "${TO:=$CARGO_TARGET_DIR/package}"
TO="$(cd "$TO" && pwd)"
VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' "$PROJECT/Cargo.toml" | head -1)"
WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT
umask 022

require_portable() {
    local allowed='NEEDED +(lib(c|m|dl|rt|util|pthread)|ld-linux-[a-z0-9-]+)\.so' needs
    allowed+='|GLIBC_2\.([0-9]|1[0-7])(\.[0-9]+)?$'
    needs="$(objdump -p "$1" | grep -oE '(NEEDED|RPATH|RUNPATH) .*|\bGLIBC.*')"
    if needs="$(grep -Ev "$allowed" <<<"$needs" | xargs)"; then
        die "$1 needs more than glibc 2.17: $needs"
    fi
}

# package ARCH BINARY OBJCOPY: writes all files of one architecture into $WORK/out.
package() {
    local ARCH="$1" NAME="raftmq-$VERSION-$1" ROOT="$WORK/raftmq-$VERSION-$1" TO="$WORK/out"
    [ -x "$2" ] || die "$2 does not exist"
    ! $PORTABLE || require_portable "$2"
    mkdir -p "$TO" "$ROOT"/{bin,conf,lib,docs,completions} "$ROOT-symbols"
    "$3" --only-keep-debug "$2" "$ROOT-symbols/raftmq.debug"
    "$3" --strip-all --add-gnu-debuglink="$ROOT-symbols/raftmq.debug" "$2" "$ROOT/lib/raftmq"
    # The program raftmq contains all others, and runs the one by whose name it is called.
    for program in "${BINARIES[@]}"; do
        ln -s raftmq "$ROOT/lib/$program"
        cp "$PROJECT/deploy/bin/$program" "$ROOT/bin"
    done
    cp -r "$PROJECT"/deploy/bin/{raftmq,dledger,launch.sh,common.sh,fast-try.sh,mqproxy,mqshutdown,os.sh,tools.sh} "$ROOT/bin"
    cp -r "$PROJECT"/deploy/conf/. "$ROOT/conf"
    cp -r "$PROJECT"/deploy/{haproxy,observability} "$ROOT/conf"
    cp "$PROJECT"/docs/*.{md,svg,png} "$ROOT/docs"
    # Links from the pages to other folders of the checkout would lead nowhere in a package.
    sed -i -E 's/\[([^]]*)\]\(\.\.[^)]*\)/\1/g' "$ROOT"/docs/*.md
    cp -r "$PROJECT/docs/zh-CN" "$ROOT/docs"
    cp "$PROJECT"/{deploy/package/README.md,CHANGELOG.md,SECURITY.md,LICENSE} "$ROOT"
    "$HERE/licenses.sh" "$ROOT"
    "$NATIVE" completion bash >"$ROOT/completions/raftmq.bash"
    "$NATIVE" completion zsh >"$ROOT/completions/_raftmq"
    "$NATIVE" completion fish >"$ROOT/completions/raftmq.fish"
    (cd "$ROOT" && find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum) >"$WORK/sums"
    mv "$WORK/sums" "$ROOT/SHA256SUMS"

    tar -C "$WORK" --owner=0 --group=0 -czf "$TO/$NAME.tar.gz" "$NAME"
    tar -C "$WORK" --owner=0 --group=0 --use-compress-program='gzip -1' -cf "$TO/$NAME-symbols.tar.gz" "$NAME-symbols"
    cp "$ROOT/lib/raftmq" "$TO/raftmq-try-$VERSION-$ARCH"
    cp "$ROOT"/THIRD-PARTY-* "$TO"
    "$PROJECT/deploy/package/system.sh" "$ROOT" "$VERSION" "$ARCH" "$TO"
}

if $PORTABLE && [ -z "${RAFTMQ_BIN_DIR:-}" ]; then
    hash dpkg-deb rpmbuild || die "install dpkg-deb and rpmbuild; on Debian, the package rpm"
    NATIVE="$("$HERE/guided.sh")/raftmq"
    ARM="$("$HERE/portable.sh" aarch64)/raftmq"
    package x86_64 "$NATIVE" objcopy
    package aarch64 "$ARM" "$PORTABLE_TOOLS/bin/aarch64-conda-linux-gnu-objcopy"
else
    [ -n "${RAFTMQ_BIN_DIR:-}" ] || "$HERE/build.sh" --dist >&2
    NATIVE="${RAFTMQ_BIN_DIR:-$CARGO_TARGET_DIR/dist}/raftmq"
    package "$(uname -m)" "$NATIVE" objcopy
fi
cd "$WORK/out"
sha256sum raftmq-* >SHA256SUMS
cp --remove-destination ./* "$TO"
shopt -s nullglob
for file in raftmq-*64.{tar.gz,deb,rpm}; do
    echo "$TO/$file"
done
