#!/bin/bash
# Runs cargo with the target directory and the prebuilt RocksDB of the other scripts.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/bin/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
set -euo pipefail

cd "$PROJECT"
claim_target
rocksdb_once --release >&2
exec cargo "$@"
