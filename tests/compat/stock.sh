#!/bin/bash
# RocketMQ's cluster (nameserver and three DLedger brokers, optionally the proxy), to compare with. See stock.sh --help.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here" exec python3 -B -m harness.stock "$@"
