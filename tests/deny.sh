#!/bin/bash
# Checks the dependencies against deny.toml. Advisories are left out, as they need the network and
# would make the result depend on the day.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
PATH="${RAFTMQ_CACHE:-$HOME/.cache/raftmq}/cargo-deny:$PATH"
if ! command -v cargo-deny > /dev/null; then
    echo "SKIPPED: cargo-deny is not installed: run cargo install --locked cargo-deny"
    exit
fi
exec cargo deny --locked check --deny unmatched-skip licenses bans sources
