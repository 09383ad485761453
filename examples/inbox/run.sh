#!/bin/bash
# Starts PostgreSQL and a RaftMQ cluster on loopback, and credits payments while it kills the
# producer, the consumers and the leader. Exits with 0 if the balances are exact. See README.md.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
set -euo pipefail

HERE="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
BIN="$HERE/../../deploy/bin"
PAYMENTS=2000
KILLS=3
BASE=19800
LEDGER=(Ledger)

die() {
    echo "run.sh: $*" >&2
    exit 2
}

while [ $# -gt 0 ]; do
    case "$1 ${2:-}" in
        "--no-inbox "*) LEDGER+=("$1") ;;
        "--port-base "[1-9]*) BASE="$2" && shift ;;
        *) die "usage: run.sh [--no-inbox] [--port-base PORT]" ;;
    esac
    shift
done
[[ "$BASE" =~ ^[0-9]{4,5}$ ]] || die "--port-base $BASE is not a number from 1024 to 65000"
command -v javac > /dev/null || die "a JDK is missing: install default-jdk-headless"
command -v mvn > /dev/null || die "Maven is missing: install maven"

find_postgres() {
    local found
    found="$(command -v initdb || find /usr/lib/postgresql -name initdb 2> /dev/null | sort -V)"
    PG="$(dirname "$(readlink -f "${found##*$'\n'}")")"
    [ -n "$found" ]
}

if ! find_postgres; then
    command -v apt-get > /dev/null || die "PostgreSQL is missing: put its initdb on the PATH"
    echo "installing PostgreSQL"
    AS_ROOT=(env DEBIAN_FRONTEND=noninteractive)
    [ "$(id -u)" = 0 ] || AS_ROOT=(sudo "${AS_ROOT[@]}")
    "${AS_ROOT[@]}" sh -c 'apt-get -qq update && apt-get -qq install -y postgresql' > /dev/null
    find_postgres || die "the package postgresql has no initdb"
fi

WORK="$(mktemp -d -t raftmq-inbox-XXXXXX)"
declare -A PIDS
export NAMESRV_ADDR="127.0.0.1:$BASE" PGHOST=127.0.0.1 PGPORT=$((BASE + 60)) PGDATABASE=postgres
export PGUSER=shop PGPASSWORD JDBC_URL="jdbc:postgresql://$PGHOST:$PGPORT/postgres"
PGPASSWORD="$(od -An -N16 -tx8 /dev/urandom | tr -d ' ')"

# PostgreSQL does not run as root.
postgres() {
    local as=()
    [ "$(id -u)" != 0 ] || as=(runuser -u nobody --)
    (cd / && "${as[@]}" "$PG/$1" -D "$WORK/pg/data" "${@:2}")
}
sql() { "$PG/psql" -XqtA -v ON_ERROR_STOP=1 "$@"; }
cluster() { "$BIN/fast-try.sh" "$@" --dir "$WORK/cluster"; }

start() {
    java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 "-Duser.home=$WORK" \
        -cp "$WORK/classes:$WORK/lib/*" "$@" >> "$WORK/$1.log" 2>&1 &
    PIDS[$1]=$!
}

crash() {
    kill -9 "${PIDS[$1]}" 2> /dev/null || true
    wait "${PIDS[$1]}" 2> /dev/null || true
    unset "PIDS[$1]"
}

clean_up() {
    local status=$? name
    for name in "${!PIDS[@]}"; do crash "$name"; done
    cluster stop > /dev/null 2>&1 || true
    postgres pg_ctl stop -m immediate > /dev/null 2>&1 || true
    if [ "$status" -le 1 ]; then rm -rf "$WORK"; else echo "logs: $WORK" >&2; fi
}
trap clean_up EXIT
trap 'exit 2' ERR INT TERM

await() {
    for _ in $(seq 600); do
        "${@:2}" && return
        sleep 0.3
    done
    die "timeout while waiting for $1"
}
has_points() { [ "$(sql -c "SELECT coalesce(sum(balance), 0) >= $1 FROM balances WHERE topic = 'points'")" = t ]; }
has_no_lag() { "$BIN/mqadmin" consumerProgress -g "$1" 2> /dev/null | grep 'Diff Total: 0$' > /dev/null; }
is_whole() { [ "$("$BIN/mqadmin" memberStatus -g RaftNode00 --json | grep -cE '"(answers": true|recovering": false)')" = 6 ]; }
stored() { "$BIN/mqadmin" topicStatus -t "$1" | awk '$1 == "RaftNode00" { sum += $4 } END { print sum }'; }

echo "building, and starting PostgreSQL and a broker group"
mvn -q -B -f "$HERE/pom.xml" dependency:copy-dependencies "-DoutputDirectory=$WORK/lib" > "$WORK/mvn.log"
javac -nowarn -cp "$WORK/lib/*" -d "$WORK/classes" "$HERE"/src/main/java/*.java
chmod 711 "$WORK"
mkdir -m 700 "$WORK/pg"
echo "$PGPASSWORD" > "$WORK/pg/password"
[ "$(id -u)" != 0 ] || chown -R nobody "$WORK/pg"
postgres initdb -U "$PGUSER" -A scram-sha-256 --pwfile "$WORK/pg/password" --no-locale -N > /dev/null
postgres pg_ctl start -l "$WORK/pg/log" -o "-h $PGHOST -p $PGPORT -k ''" > /dev/null
sql -f "$HERE/schema.sql"
cluster start --port-base "$BASE" --set bindAddress=127.0.0.1 > "$WORK/cluster.log"
for topic in payments points; do
    "$BIN/mqadmin" updateTopic -c RaftCluster -t "$topic" -a +dedup.window=600 > /dev/null
done

for round in $(seq 0 "$KILLS"); do
    start Payments "$PAYMENTS"
    start Rewards
    start "${LEDGER[@]}"
    [ "$round" -lt "$KILLS" ] || break
    await "points" has_points $(((round + 1) * PAYMENTS / (KILLS + 1)))
    await "all members" is_whole
    member="$(cluster kill-leader | sed -nE 's/^killed (n[0-9]).*/\1/p')"
    cluster restart "$member" > /dev/null
    for name in Payments Rewards Ledger; do crash "$name"; done
    echo "killed the leader $member, the producer and both consumers"
done
wait "${PIDS[Payments]}"
unset 'PIDS[Payments]'
await "all points" has_points "$PAYMENTS"

echo "resetting both consumer groups to the first payment"
for name in Rewards Ledger; do
    crash "$name"
    "$BIN/mqadmin" resetOffsetByTime -g "${name,}" -t payments -s 0 > /dev/null
done
start Rewards
start "${LEDGER[@]}"
await "rewards to catch up" has_no_lag rewards
await "the ledger to catch up" has_no_lag ledger

WRONG="$(sql -c "
    WITH payments AS (SELECT n % 10 AS account, n FROM generate_series(1, $PAYMENTS) n),
    expected AS (
        SELECT 'payments' AS topic, account, sum(n) AS sum FROM payments GROUP BY account
        UNION ALL SELECT 'points', account, count(*) FROM payments GROUP BY account)
    SELECT format('%s of account %s: %s instead of %s', topic, account, balance, sum)
    FROM expected FULL JOIN balances USING (topic, account)
    WHERE balance IS DISTINCT FROM sum ORDER BY topic, account")"
echo "stored for $PAYMENTS payments: $(stored payments) payments and $(stored points) points"
if [ -n "$WRONG" ]; then
    printf 'the balances are wrong:\n%s\n' "$WRONG"
    exit 1
fi
echo "the balances are exact"
