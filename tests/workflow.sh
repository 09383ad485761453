#!/bin/bash
# Checks the GitHub workflows with actionlint.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
PATH="${RAFTMQ_CACHE:-$HOME/.cache/raftmq}/actionlint:$PATH"
if ! command -v actionlint > /dev/null; then
    echo "SKIPPED: actionlint is not installed: run deploy/bin/setup.sh --tests"
    exit
fi
exec actionlint .github/workflows/*.yml
