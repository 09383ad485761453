#!/bin/bash
# Measures the packaged binary, and writes the manual's tables and plots. See `figures.sh --help`.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
# shellcheck source=deploy/toolchain/functions.sh
. "$(dirname "${BASH_SOURCE[0]}")/../toolchain/functions.sh"
set -euo pipefail

# Relative paths in the options start at OLDPWD.
cd "$PROJECT"
export OLDPWD
exec python3 -B -m tests.figures "$@"
