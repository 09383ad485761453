#!/bin/bash
# Builds the manual as a static site with a search: site.sh [DIRECTORY]. Any web server can serve it.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/bin/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
set -euo pipefail

TO="$(realpath -m -- "${1:-$CARGO_TARGET_DIR/site}")"
[[ $# -le 1 && "${1:-}" != -* ]] \
    || die "usage: site.sh [DIRECTORY]; the default is $CARGO_TARGET_DIR/site"
# MkDocs empties its output directory.
[[ ! -d "$TO" || -z "$(ls -A "$TO")" || -f "$TO/search/search_index.json" ]] \
    || die "$TO is neither empty nor an earlier site, and its files would be deleted"

REQUIREMENTS="$PROJECT/deploy/site/requirements.txt"
TOOLS="$CACHE/site-$({ cat "$REQUIREMENTS" && python3 --version; } | sha256sum | cut -c1-12)"
if [ ! -d "$TOOLS" ]; then
    rm -rf "$TOOLS.part"
    PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --no-deps --target "$TOOLS.part" \
        --requirement "$REQUIREMENTS"
    mv -T "$TOOLS.part" "$TOOLS"
fi
PYTHONPATH="$TOOLS" NO_MKDOCS_2_WARNING=1 python3 -B -m mkdocs build \
    --config-file "$PROJECT/deploy/site/mkdocs.yml" --site-dir "$TO"
echo "to read it: python3 -m http.server --bind 127.0.0.1 --directory $TO"
