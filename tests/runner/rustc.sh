#!/bin/bash
# Cargo's RUSTC_WRAPPER in test.sh: compiles test executables without optimization. Optimizing them
# takes far longer than running them, and a profile cannot tell them from the libraries and servers.
# The exception is the store, whose property tests would run for minutes.
[ "${CARGO_PKG_NAME:-}" != raftmq-store ] || exec "$@"
# The same holds for the benchmark programs, which the tests run for only a second.
[ "${CARGO_PKG_NAME:-}" != raftmq-tests ] || [ -z "${CARGO_BIN_NAME:-}" ] || exec "$@" -C opt-level=0
for argument; do
    [ "$argument" != --test ] || exec "$@" -C opt-level=0
done
exec "$@"
