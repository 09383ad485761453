#!/bin/bash
# The dashboard and the alerts in deploy/observability against a real Prometheus (Debian's package has it) and a cluster whose leader is
# killed: each expression has to be valid, and the figures have to show the kill. Takes the folder of prometheus and promtool as
# argument if they are not on the PATH.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
set -euo pipefail
PROJECT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
PATH="${1:+$1:}$PATH"
PORT=23990 BASE=23900
DIR="$(mktemp -d)"
TRY="$PROJECT/deploy/bin/fast-try.sh"

end() {
    [ -z "${PROMETHEUS:-}" ] || kill "$PROMETHEUS"
    "$TRY" stop --dir "$DIR/cluster" >/dev/null
    rm -rf "$DIR"
}
trap end EXIT

# What an expression gives, as JSON.
ask() { curl -fsS --get --data-urlencode "query=$1" "http://127.0.0.1:$PORT/api/v1/query"; }

# Waits until an expression gives something.
wait_for() {
    for _ in $(seq 300); do
        if ask "$1" 2>/dev/null | jq -e '.data.result | length > 0' >/dev/null; then return; fi
        sleep 0.1
    done
    echo "nothing within 30 s: $1"
    exit 1
}

"$TRY" start --dir "$DIR/cluster" --port-base "$BASE" | tail -n 1
cp "$PROJECT/deploy/observability/alerts.yml" "$DIR"
sed "s/scrape_interval: 15s/scrape_interval: 1s/; s/30950/$((BASE + 50))/; s/30951/$((BASE + 51))/; s/30952/$((BASE + 52))/; s/30953/$((BASE + 53))/" \
    "$PROJECT/deploy/observability/prometheus.yml" >"$DIR/prometheus.yml"
promtool check config "$DIR/prometheus.yml" >"$DIR/check" || { cat "$DIR/check"; exit 1; }
promtool test rules "$PROJECT/deploy/observability/alerts.test.yml"
prometheus --config.file="$DIR/prometheus.yml" --storage.tsdb.path="$DIR/data" --web.listen-address="127.0.0.1:$PORT" \
    2>"$DIR/prometheus.log" &
PROMETHEUS=$!

"$TRY" quickstart --dir "$DIR/cluster" >/dev/null
wait_for 'rate(raftmq_raft_term[30s])'
TERM_BEFORE="$(ask 'max(raftmq_raft_term)' | jq -r '.data.result[0].value[1]')"
"$TRY" kill-leader --dir "$DIR/cluster"
wait_for "max(raftmq_raft_term) > $TERM_BEFORE and sum(raftmq_raft_serving) == 1 and count(up == 0) == 1"

failed=0 empty=0 count=0
while IFS= read -r expression; do
    count=$((count + 1))
    filled="$(sed 's/\$__rate_interval/30s/g; s/\$[a-z_]*/.*/g' <<<"$expression")"
    if ! found="$(ask "$filled" | jq '.data.result | length')"; then
        echo "FAIL  $expression"
        failed=1
    elif [ "$found" = 0 ]; then
        echo "empty $expression"
        empty=$((empty + 1))
    fi
done < <(jq -r '.. | .expr? // empty' "$PROJECT/deploy/observability/grafana-dashboard.json")
term="$(ask 'max(raftmq_raft_term)' | jq -r '.data.result[0].value[1]')"
leaders="$(ask 'sum(raftmq_raft_serving)' | jq -r '.data.result[0].value[1]')"
gone="$(ask 'count(up == 0)' | jq -r '.data.result[0].value[1]')"
echo "$count expressions, $empty without a value; term $TERM_BEFORE, then $term; $leaders member serves, $gone process does not answer"
[ "$failed" = 0 ] && [ "$term" -gt "$TERM_BEFORE" ] && [ "$leaders" = 1 ] && [ "$gone" = 1 ]
