#!/bin/bash
# Writes the list of the dependencies in the binary, and their licence texts, into a directory.
# A Cargo.lock with only those crates goes there too, for the tools that write SBOMs or scan them.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/bin/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
set -euo pipefail

[ $# = 1 ] || die "usage: licenses.sh DIRECTORY"
LIST="$1/THIRD-PARTY-LICENSES.md" TEXTS="$1/THIRD-PARTY-NOTICES.txt"
SOURCES="${CARGO_HOME:-$HOME/.cargo}/registry/src"
ALL="$(cargo tree --manifest-path "$PROJECT/Cargo.toml" --locked --package raftmq \
    --edges normal,no-proc-macro --prefix none --no-dedupe --format '{p}|{l}' \
    | LC_ALL=C sort -u)"
CRATES="$(grep -v '^raftmq' <<< "$ALL")"

# A paragraph of the file is one package. Its list of dependencies would name omitted ones.
ALL="$ALL" awk -v RS= -v ORS='\n\n' '
    { split($0, quoted, "\""); sub(/\ndependencies = .*/, "") }
    NR == 1 || index("\n" ENVIRON["ALL"], "\n" quoted[2] " v" quoted[4] "|") \
        || index("\n" ENVIRON["ALL"], "\n" quoted[2] " v" quoted[4] " ")
' "$PROJECT/Cargo.lock" > "$1/Cargo.lock"

texts_in() {
    find "$1" -maxdepth 3 -type f -regextype posix-extended \
        -iregex '.*/(licen[cs]e|copyright|notice)[^/]*' ! -name '*.rs' | LC_ALL=C sort
}

cat > "$LIST" << 'TEXT'
# Third-party licences

RaftMQ's binary contains these crates. [THIRD-PARTY-NOTICES.txt](THIRD-PARTY-NOTICES.txt) has the
licence text of each. One that ships no text and offers Apache-2.0 is used under that licence.
`librocksdb-sys` includes RocksDB, which is used under Apache-2.0, and
`lz4-sys` includes the LZ4 library, under BSD-2-Clause.

| crate | version | licence |
|---|---|---|
TEXT
: > "$TEXTS"
while IFS='|' read -r package license; do
    name="${package%% *}" version="${package#* v}"
    echo "| $name | $version | $license |" >> "$LIST"
    crate=("$SOURCES"/*/"$name-$version")
    [ -d "${crate[0]}" ] || die "the sources of $name $version are not in $SOURCES"
    files="$(texts_in "${crate[0]}")"
    if [ -z "$files" ]; then
        case "$name|$license" in
            *"|MIT OR Apache-2.0" | *"|Apache-2.0") files="$PROJECT/LICENSE" ;;
            # Both crates come from one repository.
            tonic-prost\|*) files="$(texts_in "$SOURCES"/*/"tonic-$version")" ;;
        esac
    fi
    [ -n "$files" ] || die "$name $version ships no text of its licence, $license"
    while read -r file; do
        shown="${file#"$SOURCES"/*/*/}"
        printf '\n==== %s %s: %s\n\n' "$name" "$version" "${shown#"$PROJECT"/}"
        cat "$file"
    done <<< "$files" >> "$TEXTS"
done <<< "$CRATES"
