#!/bin/bash
# Cargo's RUSTC_WRAPPER in test.sh: compiles test executables without optimization. Optimizing them
# takes far longer than running them, and a profile cannot tell them from the libraries and servers.
# The exception is the store, whose property tests would run for minutes.
[ "${CARGO_PKG_NAME:-}" != raftmq-store ] || exec "$@"
# The benchmark programs are not optimized either, because the tests run them for only a second.
[ "${CARGO_PKG_NAME:-}" != raftmq-tests ] || [ -z "${CARGO_BIN_NAME:-}" ] || exec "$@" -C opt-level=0
for argument; do
    [ "$argument" != --test ] || exec "$@" -C opt-level=0
done
exec "$@"
