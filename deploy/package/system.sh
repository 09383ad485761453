#!/bin/bash
# Builds the .deb and the .rpm from the directory of an archive: system.sh ROOT VERSION ARCH OUTPUT
# shellcheck source=deploy/bin/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../bin/common.sh"
set -euo pipefail

ROOT="$1" VERSION="$2" ARCH="$3" OUTPUT="$4/raftmq-$2-$3"
WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT
SUMMARY="message broker for Apache RocketMQ applications, replicated by Raft"
DESCRIPTION=" Existing RocketMQ clients, DLedger config files and mqadmin work unchanged.
 Members run as raftmq-broker@NAME, each with /etc/raftmq/NAME.conf."
NEEDS="$(objdump -p "$ROOT/lib/raftmq")"
GLIBC="$(sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' <<< "$NEEDS" | sort -V | tail -1)"
# The data directory belongs to no package, so that removing one never touches it.
AFTER_INSTALL='# systemd before version 235 does not create this directory.
[ -d /var/lib/raftmq ] || install -d -m 700 -o raftmq -g raftmq /var/lib/raftmq
[ ! -d /run/systemd/system ] || systemctl daemon-reload'

# lay_out DIRECTORY UNITS ZSH: the last two are directories that differ between distributions.
lay_out() {
    mkdir -p "$1"/{opt,usr/bin}
    cp -r "$ROOT" "$1/opt/raftmq"
    ln -s /opt/raftmq/bin/raftmq "$1/usr/bin/raftmq"
    install -Dm644 "$ROOT/completions/raftmq.bash" "$1/usr/share/bash-completion/completions/raftmq"
    install -Dm644 -t "$1/usr/share/zsh/$3" "$ROOT/completions/_raftmq"
    install -Dm644 -t "$1/usr/share/fish/vendor_completions.d" "$ROOT/completions/raftmq.fish"
    install -Dm644 -t "$1/$2" "$PROJECT"/deploy/systemd/*
    install -Dm644 -t "$1/etc/raftmq" "$PROJECT/deploy/package/namesrv.conf"
}

# The binary needs the versions of the libraries that it was linked against.
debian_libraries() {
    if [[ "$NEEDS" != *libstdc++* ]]; then
        echo "libc6 (>= $GLIBC)"
    elif command -v dpkg-shlibdeps > /dev/null; then
        mkdir "$WORK/debian" && touch "$WORK/debian/control"
        (cd "$WORK" && dpkg-shlibdeps -O deb/opt/raftmq/lib/raftmq | sed 's/^shlibs:Depends=//')
    else
        echo "libc6 (>= $GLIBC), libgcc-s1, libstdc++6"
    fi
}

build_deb() {
    local control="$WORK/deb/DEBIAN" architecture="${ARCH/x86_64/amd64}" libraries
    lay_out "$WORK/deb" lib/systemd/system vendor-completions
    mkdir "$control"
    libraries="$(debian_libraries)"
    echo /etc/raftmq/namesrv.conf > "$control/conffiles"
    cat > "$control/control" << TEXT
Package: raftmq
Version: $VERSION
Architecture: ${architecture/aarch64/arm64}
Maintainer: RaftMQ
Depends: $libraries, procps, adduser, ca-certificates
Section: net
Priority: optional
Description: $SUMMARY
$DESCRIPTION
TEXT
    cat > "$control/postinst" << TEXT
#!/bin/sh
set -e
adduser --system --group --no-create-home --home /var/lib/raftmq raftmq
# Settings that are changed at run time are written there.
chown raftmq: /etc/raftmq
$AFTER_INSTALL
TEXT
    chmod 755 "$control/postinst"
    # Here and below, gzip is what old package managers can unpack.
    dpkg-deb --build --root-owner-group -Zgzip -z1 "$WORK/deb" "$OUTPUT.deb" > /dev/null
}

build_rpm() {
    lay_out "$WORK/rpm" usr/lib/systemd/system site-functions
    cat > "$WORK/raftmq.spec" << TEXT
%define _binary_payload w1.gzdio
%define _build_id_links none
Name: raftmq
Version: $VERSION
Release: 1
Summary: $SUMMARY
License: Apache-2.0
AutoProv: no
Requires: ca-certificates, /usr/bin/pgrep
Requires(pre): /usr/sbin/useradd
%description
$DESCRIPTION
%pre
getent group raftmq > /dev/null || groupadd --system raftmq
getent passwd raftmq > /dev/null || useradd -r -g raftmq -d /var/lib/raftmq -s /sbin/nologin raftmq
%post
$AFTER_INSTALL
%files
%defattr(-,root,root)
/opt/raftmq
%dir %attr(755,raftmq,raftmq) /etc/raftmq
%config(noreplace) /etc/raftmq/namesrv.conf
$(find "$WORK/rpm/usr" ! -type d -printf '/usr/%P\n')
TEXT
    rpmbuild --quiet -bb --target "$ARCH" --buildroot "$WORK/rpm" --define "_topdir $WORK/top" \
        --define "_dbpath $WORK/db" "$WORK/raftmq.spec" > "$WORK/log" 2>&1 || die "$(< "$WORK/log")"
    mv "$WORK/top/RPMS/$ARCH"/*.rpm "$OUTPUT.rpm"
}

is_installed() {
    command -v "$1" > /dev/null || ! echo "$1 is not installed, so no $2 is built" >&2
}

if is_installed dpkg-deb "Debian package"; then build_deb; fi
if is_installed rpmbuild "RPM package"; then build_rpm; fi
