#!/bin/bash
# Runs cargo in this checkout, with the prebuilt RocksDB. After setup.sh, plain cargo does the same.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

cd "$PROJECT"
rocksdb_once
exec cargo "$@"
