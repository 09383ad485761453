#!/bin/bash
# Published RocketMQ clients and tools, unchanged, against our cluster: one PASS or FAIL line per case. See run.sh --help.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
# shellcheck source=deploy/toolchain/functions.sh
. "$here/../../deploy/toolchain/functions.sh"
PYTHONPATH="$here" exec python3 -B -m harness "$@"
