#!/bin/bash
# Usage: hold.sh COMMAND...
# Delays a member's start while its volume has the file `hold`, so that storetool can open the store.
# The startup probe has no time limit, so Kubernetes does not restart the container meanwhile.
hold=/var/lib/raftmq/hold
trap 'exit 0' TERM
[ ! -e "$hold" ] || echo "this member starts once $hold is removed"
while [ -e "$hold" ]; do sleep 1; done
exec "$@" 2>&1
