#!/bin/bash
# Installs what the tests need, then builds, lints and tests. See `test.sh --help`.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

command -v python3 > /dev/null || "$HERE/setup.sh" --first-tier
export RAFTMQ_CACHE="$CACHE"
cd "$PROJECT"
exec python3 -B -m tests.runner "$@"
