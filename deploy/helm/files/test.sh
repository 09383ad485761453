#!/bin/bash
# Usage: test.sh CLUSTER GROUP...
set -euo pipefail
cluster="$1" topic=raftmq-helm-test
shift

# Services route to a pod shortly after it becomes ready.
until mqadmin updateTopic -c "$cluster" -t "$topic" -r 1 -w 1; do
    [ "$SECONDS" -lt 30 ]
    sleep 1
done
trap 'mqadmin deleteTopic -c "$cluster" -t "$topic"' EXIT
for group; do
    body="$group-$RANDOM$RANDOM"
    mqadmin memberStatus -g "$group"
    mqadmin sendMessage -t "$topic" -b "$group" -i 0 -p "$body"
    mqadmin consumeMessage -t "$topic" -b "$group" -i 0 | grep -F -- "$body"
done
