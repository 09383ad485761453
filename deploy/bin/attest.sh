#!/bin/bash
# Adds an SBOM for each package and image in a directory, lists all its files in SHA256SUMS, and
# signs that list: attest.sh DIRECTORY [--key FILE | --keyless]
#   --key       signs with a key of `cosign generate-key-pair`, and contacts no server
#   --keyless   signs as the running workflow, and records that in Sigstore's public log
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

case "$#${2:-}" in
    1) SIGNER=() ;;
    2--keyless) SIGNER=(--yes) ;;
    3--key) SIGNER=(--key "$(realpath -e "$3")" --use-signing-config=false --tlog-upload=false) ;;
    *) die "usage: attest.sh DIRECTORY [--key FILE | --keyless]" ;;
esac
cd "$1"
WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT

# Runs the pinned version of a tool.
tool() {
    local directory
    directory="$CACHE/$1-$(grep "^$1 " "$PROJECT/deploy/toolchain/conda-forge.txt" | tail -c 13)"
    if [ ! -d "$directory" ]; then
        download "$1" "$directory.part" >&2 || die "cannot download $1, which needs an x86-64 host"
        mv -T "$directory.part" "$directory"
    fi
    "$directory/bin/$1" "${@:2}"
}

# describe SOURCE NAME: the crates are in the package's Cargo.lock, which syft skips in an image.
describe() {
    SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FILE_METADATA_SELECTION=none tool syft scan "$1" --quiet \
        --select-catalogers +rust-cargo-lock-cataloger --source-name "$2" \
        --source-version "$VERSION" --output "cyclonedx-json=$2.cdx.json"
}

VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' "$PROJECT/Cargo.toml" | head -1)"
shopt -s nullglob
ARCHIVES=(raftmq-"$VERSION"-*64.tar.gz)
[ ${#ARCHIVES[@]} != 0 ] || die "$1 has no archive of version $VERSION; run package.sh"
for archive in "${ARCHIVES[@]}"; do
    name="${archive%.tar.gz}"
    tar -xzf "$archive" -C "$WORK"
    describe "dir:$WORK/$name" "$name"
    [ ! -f "$name-docker.tar" ] || describe "docker-archive:$name-docker.tar" "$name-docker"
done

rm -f SHA256SUMS.sigstore.json
sha256sum raftmq-* THIRD-PARTY-* > SHA256SUMS
[ ${#SIGNER[@]} = 0 ] \
    || tool cosign sign-blob "${SIGNER[@]}" --bundle SHA256SUMS.sigstore.json SHA256SUMS
