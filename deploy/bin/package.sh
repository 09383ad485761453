#!/bin/bash
# Builds packages that need no toolchain: raftmq-VERSION-ARCH.tar.gz with RocketMQ's layout (bin conf lib docs); a Debian package
# with the same files, systemd units and a system user; an archive of debug symbols; and raftmq-try, a single file that contains
# all programs. SHA256SUMS has their checksums.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/common.sh"
set -euo pipefail

[ $# -le 1 ] && [[ "${1:-}" != -* ]] || die "usage: package.sh [DIRECTORY]; the default is $CARGO_TARGET_DIR/package"
TO="${1:-$CARGO_TARGET_DIR/package}"
mkdir -p "$TO"
TO="$(cd "$TO" && pwd)"
if [ -z "${RAFTMQ_BIN_DIR:-}" ]; then
    "$PROJECT/deploy/bin/build.sh" --dist >&2
    BIN_DIR="$CARGO_TARGET_DIR/dist"
fi
VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' "$PROJECT/Cargo.toml" | head -1)"
NAME="raftmq-$VERSION-$(uname -m)"
WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT

# ---- the folder that both packages hold

ROOT="$WORK/$NAME"
mkdir -p "$ROOT"/{bin,conf,lib,docs,completions} "$WORK/$NAME-symbols"
[ -x "$BIN_DIR/raftmq" ] || die "$BIN_DIR has no raftmq"
objcopy --only-keep-debug "$BIN_DIR/raftmq" "$WORK/$NAME-symbols/raftmq.debug"
strip -o "$ROOT/lib/raftmq" "$BIN_DIR/raftmq"
objcopy --add-gnu-debuglink="$WORK/$NAME-symbols/raftmq.debug" "$ROOT/lib/raftmq"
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
cp "$PROJECT"/{deploy/package/README.md,CHANGELOG.md,SECURITY.md,LICENSE} "$ROOT"
"$HERE/licenses.sh" "$ROOT"
"$ROOT/lib/raftmq" completion bash >"$ROOT/completions/raftmq.bash"
"$ROOT/lib/raftmq" completion zsh >"$ROOT/completions/_raftmq"
"$ROOT/lib/raftmq" completion fish >"$ROOT/completions/raftmq.fish"
(cd "$ROOT" && find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum) >"$WORK/sums"
mv "$WORK/sums" "$ROOT/SHA256SUMS"

tar -C "$WORK" --owner=0 --group=0 -czf "$TO/$NAME.tar.gz" "$NAME"
tar -C "$WORK" --owner=0 --group=0 --use-compress-program='gzip -1' -cf "$TO/$NAME-symbols.tar.gz" "$NAME-symbols"
cp "$ROOT/lib/raftmq" "$TO/raftmq-try-${NAME#raftmq-}"
cp "$ROOT"/THIRD-PARTY-* "$TO"
(cd "$TO" && sha256sum "$NAME.tar.gz" "$NAME-symbols.tar.gz" "raftmq-try-${NAME#raftmq-}" >SHA256SUMS)
echo "$TO/$NAME.tar.gz"

# ---- Debian

if ! command -v dpkg-deb >/dev/null; then
    echo "dpkg-deb is not installed, so no Debian package is built" >&2
    exit
fi
DEB="$WORK/deb"
mkdir -p "$DEB"/{DEBIAN,opt,lib/systemd/system,etc/raftmq}
cp -r "$ROOT" "$DEB/opt/raftmq"
install -Dm644 "$ROOT/completions/raftmq.bash" "$DEB/usr/share/bash-completion/completions/raftmq"
install -Dm644 -t "$DEB/usr/share/zsh/vendor-completions" "$ROOT/completions/_raftmq"
install -Dm644 -t "$DEB/usr/share/fish/vendor_completions.d" "$ROOT/completions/raftmq.fish"
mkdir -p "$DEB/usr/bin"
ln -s /opt/raftmq/bin/raftmq "$DEB/usr/bin/raftmq"
cp "$PROJECT"/deploy/systemd/* "$DEB/lib/systemd/system"
cp "$PROJECT/deploy/package/namesrv.conf" "$DEB/etc/raftmq"
echo /etc/raftmq/namesrv.conf >"$DEB/DEBIAN/conffiles"
# The binary needs the versions of the libraries that it was linked against.
if command -v dpkg-shlibdeps >/dev/null; then
    mkdir "$WORK/debian" && touch "$WORK/debian/control"
    LIBRARIES="$(cd "$WORK" && dpkg-shlibdeps -O "$DEB/opt/raftmq/lib/raftmq" | sed 's/^shlibs:Depends=//')"
else
    GLIBC="$(objdump -p "$ROOT/lib/raftmq" | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -1)"
    LIBRARIES="libc6 (>= $GLIBC), libgcc-s1, libstdc++6"
fi
cat >"$DEB/DEBIAN/control" <<TEXT
Package: raftmq
Version: $VERSION
Architecture: $(dpkg --print-architecture)
Maintainer: RaftMQ
Depends: $LIBRARIES, procps, adduser
Section: net
Priority: optional
Description: message broker for Apache RocketMQ applications, replicated by Raft
 Existing RocketMQ clients, DLedger config files and mqadmin work unchanged.
 Members run as raftmq-broker@NAME, each with /etc/raftmq/NAME.conf.
TEXT
cat >"$DEB/DEBIAN/postinst" <<'TEXT'
#!/bin/sh
set -e
adduser --system --group --no-create-home --home /var/lib/raftmq raftmq
# Settings that are changed at run time are written there.
chown raftmq: /etc/raftmq
[ ! -d /run/systemd/system ] || systemctl daemon-reload
TEXT
chmod 755 "$DEB/DEBIAN/postinst"
dpkg-deb --build --root-owner-group -z1 "$DEB" "$TO/$NAME.deb" >/dev/null
(cd "$TO" && sha256sum "$NAME.deb" >>SHA256SUMS)
echo "$TO/$NAME.deb"
