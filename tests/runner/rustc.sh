#!/bin/bash
# Cargo's RUSTC_WRAPPER in test.sh: compiles test executables without optimization. Optimizing them
# takes far longer than running them, and a profile cannot tell them from their libraries. Cargo
# does not track this wrapper, so a command without it recompiles nothing.
# The exception is the store, whose property tests would run for minutes.
[ "${CARGO_PKG_NAME:-}" != raftmq-store ] || exec "$@"
for argument; do
    [ "$argument" != --test ] || exec "$@" -C opt-level=0
done
exec "$@"
