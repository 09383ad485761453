#!/bin/bash
# Builds packages that need no toolchain; docs/install.md lists them. They are for this machine's
# architecture and libraries or, with --portable, for x86-64 and ARM64 with glibc 2.17.
# --profile names the optimization profile of a release, to build its x86-64 tarball again.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/common.sh"
set -euo pipefail

PORTABLE=false TO="" PROFILE=""
USAGE="usage: package.sh [--portable [--profile FILE]] [DIRECTORY]"
while [ $# != 0 ]; do
    if [ "$1" = --portable ]; then
        PORTABLE=true
    elif [[ "$1" = --profile && $# != 1 ]]; then
        PROFILE="$(realpath -e -- "$2")" && shift
    elif [[ -z "$TO" && "$1" != -* ]]; then
        TO="$1"
    else
        die "$USAGE; the default is $CARGO_TARGET_DIR/package"
    fi
    shift
done
if [ -n "$PROFILE" ] && { ! $PORTABLE || [ -n "${RAFTMQ_BIN_DIR:-}" ]; }; then
    die "--profile needs --portable, and no RAFTMQ_BIN_DIR"
fi
mkdir -p "${TO:=$CARGO_TARGET_DIR/package}"
TO="$(cd "$TO" && pwd)"
VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' "$PROJECT/Cargo.toml" | head -1)"
WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT
umask 022
# Every file has the time of the commit, so that two builds give the same archive. The variable is
# not exported: cargo would compile the crates with C code again, and all that depend on them.
COMMIT="$(git -C "$PROJECT" log -1 --format='%H %ct' 2> /dev/null || echo "unknown 0")"
SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-${COMMIT#* }}"

# archive DIRECTORY COMPRESSOR: writes a directory of $WORK as a tarball into $TO.
archive() {
    tar -C "$WORK" --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --mode=u+w,go=rX \
        --owner=0 --group=0 --numeric-owner -c "$1" | $2 --no-name > "$TO/$1.tar.gz"
}

# Prints what has gone into the binary of an architecture.
inputs() {
    echo "commit ${COMMIT% *}$(git -C "$PROJECT" diff --quiet HEAD 2> /dev/null || echo ' modified')"
    echo "SOURCE_DATE_EPOCH $SOURCE_DATE_EPOCH"
    if [[ -n "$PROFILE" && "$1" = x86_64 ]]; then
        echo "profile sha256:$(sha256sum < "$PROFILE" | cut -d' ' -f1)"
    fi
    if $PORTABLE && [ -z "${RAFTMQ_BIN_DIR:-}" ]; then
        basename -s .json "$PORTABLE_TOOLS"/conda-meta/*.json | LC_ALL=C sort | sed 's/^/tool /'
    fi
}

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
    inputs "$ARCH" > "$ROOT/BUILD-INPUTS"
    "$NATIVE" completion bash >"$ROOT/completions/raftmq.bash"
    "$NATIVE" completion zsh >"$ROOT/completions/_raftmq"
    "$NATIVE" completion fish >"$ROOT/completions/raftmq.fish"
    (cd "$ROOT" && find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum) >"$WORK/sums"
    mv "$WORK/sums" "$ROOT/SHA256SUMS"

    archive "$NAME" gzip
    archive "$NAME-symbols" "gzip -1"
    cp "$ROOT/lib/raftmq" "$TO/raftmq-try-$VERSION-$ARCH"
    cp "$ROOT"/THIRD-PARTY-* "$TO"
    SOURCE_DATE_EPOCH="$SOURCE_DATE_EPOCH" \
        "$PROJECT/deploy/package/system.sh" "$ROOT" "$VERSION" "$ARCH" "$TO"
}

if $PORTABLE && [ -z "${RAFTMQ_BIN_DIR:-}" ]; then
    hash dpkg-deb rpmbuild || die "install dpkg-deb and rpmbuild; on Debian, the package rpm"
    NATIVE="$("$HERE/guided.sh" ${PROFILE:+"$PROFILE"})/raftmq"
    OBJCOPY="$PORTABLE_TOOLS/bin/ARCH-conda-linux-gnu-objcopy" AGAIN="$PROFILE"
    PROFILE="${PROFILE:-$(dirname "$NATIVE")/../raftmq.profdata}"
    package x86_64 "$NATIVE" "${OBJCOPY/ARCH-conda/x86_64-conda}"
    cp "$PROFILE" "$WORK/out/raftmq-$VERSION-x86_64.profdata"
    if [ -z "$AGAIN" ]; then
        ARM="$("$HERE/portable.sh" aarch64)/raftmq"
        package aarch64 "$ARM" "${OBJCOPY/ARCH-conda/aarch64-conda}"
    fi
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
