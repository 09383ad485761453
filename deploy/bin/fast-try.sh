#!/bin/bash
# A whole cluster on one machine: one nameserver and three broker processes, a member of every group in each. See fast-try.sh help.
[ "${BASH##*/}" = bash ] || exec bash "$0" "$@" # started with sh
. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/common.sh"
set -uo pipefail

MEMBERS=(n0 n1 n2)
DEFAULT_DIR=/tmp/rmqstore
DEFAULT_BASE=9876
GROUPS_MAX=9
BOOT_SECONDS=30
STOP_SECONDS=45

usage() {
    cat <<'TEXT'
usage: fast-try.sh ACTION [OPTIONS]

  start             start the servers that are not running and the web console, and wait until a
                    leader is registered
  stop              stop all servers (SIGTERM, then kill -9 after 45 s)
  status            list the servers, and run mqadmin clusterList
  quickstart        send and consume 1,000 messages
  kill-leader       kill -9 the leader of RaftNode00, or of the group named after the action
  kill MEMBER       kill -9 a server: n0, n1, ..., namesrv, or its listen port
  restart MEMBER    stop a server if it is running, and start it
  cut-regions       cut the link between the regions; clients still reach both
  restore-regions   restore that link

  --dir DIR         directory for stores, logs and process IDs (default /tmp/rmqstore)

Options of start:
  --port-base PORT  other ports, to run several clusters side by side (defaults in parentheses):
                      PORT              nameserver (9876)
                      PORT+5            leader endpoint (30905)
                      PORT+7            gRPC, for 5.x SDKs and all groups (8081)
                      PORT+8            web console (8080), or a free port if that is busy
                      PORT+11, 21, 31   brokers (30911, 30921, 30931)
                      PORT+41, 42, 43   Raft (40911, 40912, 40913)
                      PORT+50 to 53     metrics of the nameserver and the brokers (30950 to 30953)
                    Each further group adds 100
  --groups N        N broker groups (RaftNode00, RaftNode01, ...), each with a member in every
                    process; process i is the preferred leader of group i (default 1, at most 9)
  --regions 2       n0 to n2 in region east, and a standby of n3 to n5 in region west. Its ports:
                      PORT+44 to 46     Raft (40914 to 40916)
                      PORT+54 to 56     metrics (30954 to 30956)
                      PORT+61, 71, 81   brokers (30961, 30971, 30981)
                      PORT+95, 97       leader endpoint and gRPC (30995, 8082)
  --no-leader-endpoint
                    advertise the leader's own address instead of one that follows the leader;
                    most clients then need up to 30 s to find a new leader
  --secure          access control, optional TLS for clients, mutual TLS between members, and
                    nameserver accounts; certificates and passwords are written to DIR/security
  --archive         archive all topics to DIR/archive for 30 days, with a continuous backup. Segments
                    have 16 MiB, and are deleted locally once they are archived and an hour old
  --namesrv ADDR    use this nameserver instead of starting one
  --set KEY=VALUE   add a line to each broker's config file, at the first start in DIR; repeatable

DIR stores these options, so other actions and later starts need only --dir.
TEXT
}

# ---- settings: the command line, then what the folder remembers

ACTION=""
TARGET=""
DIR="$DEFAULT_DIR"
BASE=""
NAMESRV=""
SETTINGS=()
GROUP_COUNT=""
REGIONS=""
ENDPOINT=""
SECURE=""
ARCHIVE=""

parse() {
    while [ $# -gt 0 ]; do
        case "$1" in
            --no-leader-endpoint) ENDPOINT=no ;;
            --secure) SECURE=yes ;;
            --archive) ARCHIVE=yes ;;
            --dir | --port-base | --namesrv | --set | --groups | --regions)
                [ $# -ge 2 ] || die "$1 needs a value"
                case "$1" in
                    --dir) DIR="$2" ;;
                    --port-base)
                        if ! [[ "$2" =~ ^[0-9]{4,5}$ ]] || [ "$2" -lt 1024 ] || [ "$2" -gt 65000 ]; then
                            die "--port-base $2 is not a number from 1024 to 65000"
                        fi
                        BASE="$2"
                        ;;
                    --namesrv) NAMESRV="$2" ;;
                    --groups)
                        [[ "$2" =~ ^[1-$GROUPS_MAX]$ ]] || die "--groups $2 is not a number from 1 to $GROUPS_MAX"
                        GROUP_COUNT="$2"
                        ;;
                    --regions)
                        [[ "$2" =~ ^[12]$ ]] || die "--regions $2 is neither 1 nor 2"
                        REGIONS="$2"
                        ;;
                    --set)
                        [[ "$2" == *=* ]] || die "--set $2 is not KEY=VALUE"
                        SETTINGS+=("$2")
                        ;;
                esac
                shift
                ;;
            -h | --help | help) usage && exit 0 ;;
            -*) die "unknown option $1; fast-try.sh help shows all" ;;
            *)
                if [ -z "$ACTION" ]; then
                    ACTION="$1"
                elif [ -z "$TARGET" ]; then
                    TARGET="$1"
                else
                    die "too many arguments: $1"
                fi
                ;;
        esac
        shift
    done
    mkdir -p "$DIR" || die "cannot create $DIR"
    DIR="$(cd "$DIR" && pwd)"
}

# Sets variable $2 to the value that option $1 had when the folder was first started, or else to its default $3. Ends the script if
# the command line has another value.
recall_one() {
    local file="$DIR/run/$1" option="$1"
    local -n variable="$2"
    if [ -f "$file" ]; then
        [ -z "$variable" ] || [ "$variable" = "$(cat "$file")" ] || case "$option $(cat "$file")" in
            "leader-endpoint yes") die "$DIR was started without --no-leader-endpoint; another folder: --dir" ;;
            "leader-endpoint "*) die "$DIR was started with --no-leader-endpoint" ;;
            "secure no" | "archive no") die "$DIR was started without --$option; another directory: --dir" ;;
            *) die "$DIR was started with --$option $(cat "$file")" ;;
        esac
        variable="$(cat "$file")"
    elif [ -f "$DIR/run/namesrv-addr" ]; then
        [ -z "$variable" ] || [ "$variable" = "$3" ] || die "$DIR was started without --$option"
        variable="$3"
    fi
    variable="${variable:-$3}"
}

recall() {
    recall_one port-base BASE ""
    recall_one groups GROUP_COUNT 1
    recall_one regions REGIONS 1
    [ "$REGIONS" = 1 ] || MEMBERS+=(n3 n4 n5)
    recall_one leader-endpoint ENDPOINT yes
    recall_one secure SECURE no
    recall_one archive ARCHIVE no
    recall_one namesrv-addr NAMESRV ""
    if [ "$SECURE" = yes ]; then
        [ -z "$NAMESRV" ] || die "--secure starts its own nameserver and cannot be combined with --namesrv"
        # Config files contain passwords.
        umask 077
    fi
    NAMESRV_ADDR="${NAMESRV:-127.0.0.1:${BASE:-$DEFAULT_BASE}}"
}

remember() {
    mkdir -p "$DIR/run" "$DIR/logs" "$DIR/conf" || die "cannot create folders in $DIR"
    echo "$BASE" >"$DIR/run/port-base"
    echo "$GROUP_COUNT" >"$DIR/run/groups"
    echo "$REGIONS" >"$DIR/run/regions"
    echo "$ENDPOINT" >"$DIR/run/leader-endpoint"
    echo "$SECURE" >"$DIR/run/secure"
    echo "$ARCHIVE" >"$DIR/run/archive"
    [ "$ARCHIVE" = no ] || mkdir -p "$DIR/archive" || die "cannot create $DIR/archive"
    echo "$NAMESRV" >"$DIR/run/namesrv-addr"
}

# ---- security

# A later run keeps the CAs and passwords.
init_security() {
    local output
    output="$("$BIN_DIR/mqadmin" initSecurity -d "$DIR/security" --hosts 127.0.0.1 2>&1)" || die "$output"
}

# Prints config file $1 and, on a secure cluster, the generated lines for $2 (broker or namesrv).
with_security() {
    cat "$1"
    [ "$SECURE" = no ] || cat "$DIR/security/127.0.0.1/$2.conf"
}

# Runs mqadmin or quickstart; on a secure cluster as its admin, over TLS. The subshell keeps those
# settings from the servers.
tool() (
    if [ "$SECURE" = yes ]; then
        unset RAFTMQ_ACCESS_KEY RAFTMQ_SECRET_KEY
        . "$DIR/security/admin/env.sh"
    fi
    exec "$BIN_DIR/$1" "${@:2}"
)

security_usage() {
    [ "$SECURE" = yes ] || return 0
    cat <<TEXT
Access control is on. To use the tools as the admin, and to add a user for an application:
  . $(printf %q "$DIR/security/admin/env.sh"); export NAMESRV_ADDR=$NAMESRV_ADDR
  mqadmin createUser -c RaftCluster -u shop -p PASSWORD
  mqadmin createAcl -c RaftCluster -s User:shop -r Topic:orders,Group:shop -a Pub,Sub -d Allow
TLS clients trust $DIR/security/ca.pem
The admin's login for the web console is in $DIR/security/admin/conf/tools.yml
TEXT
}

# ---- confs: copies of those in deploy/conf with some keys changed

# The path of the conf of process $1, for its member of group $2 (default 0).
conf_of() {
    local name="$1" group="${2:-0}"
    [ "$group" = 0 ] || name+="-g$group"
    echo "$DIR/conf/$name.conf"
}

# Prints conf $1 with the given `key=value` lines in the place of its own lines for these keys.
replace_keys() {
    local from="$1" keys="" line
    shift
    for line in "$@"; do
        keys+="${keys:+|}${line%%=*}"
    done
    grep -vE "^[[:space:]]*($keys)[[:space:]]*[=:]" "$from"
    printf '%s\n' "$@"
}

# The port on which a process exposes its metrics: 0 is the nameserver, the others are the brokers.
metrics_port() {
    echo "$(($1 + (BASE ? BASE + 50 : 30950)))"
}

write_confs() {
    local group n
    replace_keys <(with_security "$CONF/namesrv.conf" namesrv) "listenPort=${BASE:-$DEFAULT_BASE}" \
        "kvConfigPath=$DIR/namesrv/kvConfig.json" "configStorePath=$DIR/namesrv/namesrv.properties" \
        "logDir=$DIR/logs/namesrv" "metricsPromExporterPort=$(metrics_port 0)" >"$DIR/conf/namesrv.conf"
    for ((group = 0; group < GROUP_COUNT; group++)); do
        for n in "${!MEMBERS[@]}"; do
            # A conf that exists is kept: a later start must not change the settings with which a member's store was made.
            [ -f "$(conf_of "n$n" "$group")" ] || write_conf "$n" "$group" >"$(conf_of "n$n" "$group")"
        done
    done
}

write_conf() {
    local n="$1" group="$2" above=$((100 * $2)) name="RaftNode0$2" store="$DIR/node0$1" peers="" peer lines
    [ "$group" = 0 ] || store+="-g$group"
    local west=$((n / 3))
    # The founders name only each other; the standby joins.
    for ((peer = 0; peer < 3 + 3 * west; peer++)); do
        peers+="${peers:+;}n$peer-127.0.0.1:$((above + peer + (BASE ? BASE + 41 : 40911)))"
    done
    lines=(
        "brokerName=$name"
        "dLegerGroup=$name"
        "listenPort=$((above + 10 * n + 20 * west + (BASE ? BASE + 11 : 30911)))"
        "namesrvAddr=$NAMESRV_ADDR"
        "storePathRootDir=$store"
        "storePathCommitLog=$store/commitlog"
        "dLegerPeers=$peers"
        "logDir=$DIR/logs/node0$n"
        # Tutorials filter by SQL92 and expect that it works.
        "enablePropertyFilter=true"
    )
    # The members of a process share one metrics port, which the conf of its first member names.
    [ "$group" != 0 ] || lines+=("metricsPromExporterPort=$(metrics_port $((n + 1)))")
    # One gRPC address for the cluster, which survives the death of any member.
    lines+=("grpcServerPort=0")
    [ "$group" != 0 ] || lines+=("leaderEndpointGrpcPort=$((BASE ? BASE + 7 + 90 * west : 8081 + west))")
    [ "$ENDPOINT" = no ] || lines+=("leaderEndpoint=127.0.0.1:$((above + 90 * west + (BASE ? BASE + 5 : 30905)))")
    [ "$GROUP_COUNT" = 1 ] || lines+=("preferredLeaderId=n$((group % 3 + 3 * west))")
    [ "$ARCHIVE" = no ] || lines+=(
        "archiveUrl=file://${DIR//%/%25}/archive" "tieredStoreFileReservedTime=30d" "backupWindowHours=24"
        "mappedFileSizeCommitLog=16777216" "fileReservedTime=1" "deleteWhen=$(seq -s ';' -w 0 23)"
    )
    case "$REGIONS $west" in
        "2 0") lines+=("regionId=east") ;;
        "2 1") lines+=("regionId=west" "dLegerSelfId=n$n" "raftJoin=true") ;;
    esac
    replace_keys <(with_security "$CONF/dledger/broker-n$((n % 3)).conf" broker) "${lines[@]}" ${SETTINGS[@]+"${SETTINGS[@]}"}
}

# The port that a key of a conf names.
port_in() {
    sed -nE "s/^[[:space:]]*$2[[:space:]]*[=:][[:space:]]*([0-9]+).*/\1/p" "$1" | tail -1
}

port_of() {
    port_in "$(conf_of "$@")" listenPort
}

# ---- processes

# The process id of a member, if it runs. The id alone is not enough: it may have been given to another process since.
pid_of() {
    local pid
    pid="$(cat "$DIR/run/$1.pid" 2>/dev/null)" || return 1
    ps -o args= -p "$pid" 2>/dev/null | grep -qF -- "-c $(conf_of "$1")" && echo "$pid"
}

start_one() {
    local name="$1" binary=mqbroker out="$DIR/logs/$1.out" pid group confs
    if pid="$(pid_of "$name")"; then
        echo "$name runs already (pid $pid)"
        return
    fi
    confs=(-c "$(conf_of "$name")")
    if [ "$name" = namesrv ]; then
        binary=mqnamesrv
    else
        for ((group = 1; group < GROUP_COUNT; group++)); do
            confs+=(-c "$(conf_of "$name" "$group")")
        done
    fi
    [ -f "$(conf_of "$name")" ] || die "$(conf_of "$name") does not exist: start the cluster first"
    # The output of earlier starts moves to a file of its own, as wait_booted looks for the lines of this start.
    [ ! -f "$out" ] || cat "$out" >>"$out.old"
    # setsid: Ctrl-C in the terminal that started the cluster must not end it.
    [ "$REGIONS" = 1 ] || local -x RAFTMQ_TRY_CUT="$DIR/run/cut"
    setsid "$BIN_DIR/$binary" "${confs[@]}" </dev/null >"$out" 2>&1 &
    pid=$!
    disown "$pid"
    echo "$pid" >"$DIR/run/$name.pid"
    echo "starting $name on port $(port_of "$name") (pid $pid)"
}

is_fenced() (
    exec 3<>"/dev/tcp/127.0.0.1/$(port_in "$(conf_of "$1")" metricsPromExporterPort)" || exit
    printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
    grep -q '^raftmq_fenced.* 1$' <&3
) 2>/dev/null

wait_booted() {
    local name="$1" out="$DIR/logs/$1.out" deadline=$((SECONDS + BOOT_SECONDS)) members="$GROUP_COUNT"
    [ "$name" != namesrv ] || members=1
    # Each member of the process prints this line once.
    until [ "$(grep -c "boot success" "$out" 2>/dev/null)" = "$members" ]; do
        if [ "$REGIONS" = 2 ] && is_fenced "$name"; then
            echo "$name is fenced; see docs/regions.md" && return
        fi
        # Two checks: between fork and exec the process does not have the command line yet that pid_of looks for.
        if ! pid_of "$name" >/dev/null && sleep 0.1 && ! pid_of "$name" >/dev/null; then
            tail -n 20 "$out" >&2
            die "$name did not start; its output is in $out"
        fi
        [ $SECONDS -lt $deadline ] || die "$name has not booted within $BOOT_SECONDS s; its output is in $out"
        sleep 0.05
    done
}

stop_one() {
    local name="$1" pid
    pid="$(pid_of "$name")" || return 0
    kill "$pid" 2>/dev/null
    echo "stopping $name (pid $pid)"
}

wait_stopped() {
    local name="$1" pid deadline=$((SECONDS + STOP_SECONDS))
    while pid="$(pid_of "$name")"; do
        if [ $SECONDS -ge $deadline ]; then
            echo "$name (pid $pid) has not stopped within $STOP_SECONDS s: kill -9"
            kill -9 "$pid" 2>/dev/null
            sleep 0.2
            break
        fi
        sleep 0.05
    done
    rm -f "$DIR/run/$name.pid"
}

# ---- the web console: the cluster runs without it, so none of its failures ends this script

console_pid() {
    local pid
    pid="$(cat "$DIR/run/console.pid" 2>/dev/null)" || return 1
    ps -o args= -p "$pid" 2>/dev/null | grep -q "raftmq console .*--try-command" && echo "$pid"
}

console_url() {
    ! console_pid >/dev/null || grep -m1 '^web console: ' "$DIR/logs/console.out"
}

# The console runs this script to kill and restart a member. That must not pass on the console's
# TLS options to the member.
start_console() {
    local port pid deadline out="$DIR/logs/console.out" command tls="${JAVA_OPT_EXT:-}"
    [ -x "$BIN_DIR/raftmq" ] && ! console_pid >/dev/null || return 0
    command="$(quoted env "JAVA_OPT_EXT=$tls" bash "$HERE/fast-try.sh" --dir "$DIR")"
    [ "$SECURE" = no ] || tls="$(. "$DIR/security/admin/env.sh" && echo "$JAVA_OPT_EXT")"
    for port in "$((BASE ? BASE + 8 : 8080))" 0; do
        : >"$out"
        JAVA_OPT_EXT="$tls" setsid "$BIN_DIR/raftmq" console -n "$NAMESRV_ADDR" -p "$port" \
            --try-command "$command" </dev/null >"$out" 2>&1 &
        pid=$! deadline=$((SECONDS + BOOT_SECONDS))
        disown "$pid"
        echo "$pid" >"$DIR/run/console.pid"
        while kill -0 "$pid" 2>/dev/null && [ $SECONDS -lt $deadline ]; do
            ! grep -q '^web console: ' "$out" || return 0
            sleep 0.02
        done
    done
    echo "the web console did not start; its output is in $out" >&2
}

stop_console() {
    local pid deadline=$((SECONDS + STOP_SECONDS))
    pid="$(console_pid)" || return 0
    kill "$pid" 2>/dev/null
    # It may be restarting a member, which has to be stopped too.
    while console_pid >/dev/null && [ $SECONDS -lt $deadline ]; do sleep 0.02; done
    rm -f "$DIR/run/console.pid"
}

# The arguments as words for any POSIX shell.
quoted() {
    local word quote="'\\''"
    for word; do printf "'%s' " "${word//\'/"$quote"}"; done
}

# ---- the cluster

cluster_list() {
    tool mqadmin clusterList -n "$NAMESRV_ADDR" 2>/dev/null
}

# The process whose member leads a group. clusterList shows the leader as active; where it also lists the leader endpoint, that
# address has no member's port and is passed over.
leader_name() {
    local group="$1" address name
    for address in $(cluster_list | awk -v group="RaftNode0$group" '$2 == group && $NF == "true" { print $4 }'); do
        for name in "${MEMBERS[@]}"; do
            [ "$(port_of "$name" "$group")" != "${address##*:}" ] || { echo "$name" && return; }
        done
    done
    return 1
}

# Whether a group's leader is registered, and all members of its region.
is_registered() {
    local group="$1" rows name leader
    leader="$(leader_name "$group")" || return
    rows="$(cluster_list | awk -v group="RaftNode0$group" '$2 == group { print $3, $4 }')"
    for name in "${MEMBERS[@]:${leader#n} / 3 * 3:3}"; do
        grep -q ":$(port_of "$name" "$group")\$" <<<"$rows" || return
    done
    grep -q "^0 " <<<"$rows"
}

# Adds the members in the west to a group, unless it has them.
add_standby() {
    local group="$1" n output deadline=$((SECONDS + BOOT_SECONDS))
    local target=(-n "$NAMESRV_ADDR" -b "127.0.0.1:$(port_of "$(leader_name "$group")" "$group")")
    for n in 3 4 5; do
        # A new group needs a moment to agree on its feature level.
        until tool mqadmin memberStatus "${target[@]}" | grep "^n$n " >/dev/null ||
            output="$(tool mqadmin addMember "${target[@]}" -i "n$n" \
                -a "127.0.0.1:$((100 * group + n + (BASE ? BASE + 41 : 40911)))" 2>&1)"; do
            [ $SECONDS -lt $deadline ] || die "cannot add n$n to RaftNode0$group: $output"
            sleep 0.2
        done
    done
}

regions() {
    [ "$REGIONS" = 2 ] || return 0
    tool mqadmin regionStatus -n "$NAMESRV_ADDR"
    [ ! -f "$DIR/run/cut" ] || echo "the link between the regions is cut"
}

wait_leader() {
    local group="$1" deadline=$((SECONDS + BOOT_SECONDS))
    until is_registered "$group"; do
        if [ $SECONDS -ge $deadline ]; then
            cluster_list >&2
            die "no leader and two followers of RaftNode0$group in nameserver $NAMESRV_ADDR within $BOOT_SECONDS s; logs are in $DIR/logs"
        fi
        sleep 0.05
    done
}

# Waits up to 10 s until each group is led by its preferred process. A group that another one leads works as well.
wait_preferred() {
    local group deadline=$((SECONDS + 10))
    for ((group = 0; group < GROUP_COUNT; group++)); do
        until [ "$(leader_name "$group")" = "n$((group % 3))" ] || [ $SECONDS -ge $deadline ]; do
            sleep 0.1
        done
    done
}

leaders() {
    local group
    if [ "$GROUP_COUNT" = 1 ]; then
        echo "leader is $(leader_name 0)"
        return
    fi
    for ((group = 0; group < GROUP_COUNT; group++)); do
        echo "RaftNode0$group is led by $(leader_name "$group")"
    done
}

# Prints nothing for a directory that an earlier version has set up.
grpc_endpoint() {
    local port
    port="$(port_in "$(conf_of n0)" leaderEndpointGrpcPort 2>/dev/null)"
    [ "$REGIONS" = 1 ] || port+=";127.0.0.1:$(port_in "$(conf_of n3)" leaderEndpointGrpcPort)"
    [ -z "$port" ] || echo "gRPC endpoint for 5.x SDKs: 127.0.0.1:$port"
}

# n0, n1, n2, namesrv, or one of their ports → the name.
resolve() {
    local name
    [ -n "$TARGET" ] || die "$ACTION needs a member: ${MEMBERS[*]}, namesrv, or a listen port"
    for name in "${MEMBERS[@]}" namesrv; do
        [ -f "$(conf_of "$name")" ] || die "no cluster was started in $DIR"
        if [ "$TARGET" = "$name" ] || [ "$TARGET" = "$(port_of "$name")" ]; then
            echo "$name"
            return
        fi
    done
    die "$TARGET is no member: ${MEMBERS[*]}, namesrv, or a listen port"
}

kill_one() {
    local name="$1" pid now
    pid="$(pid_of "$name")" || die "$name does not run"
    kill -9 "$pid" || die "cannot kill $name (pid $pid)"
    now="$(date +%s%3N)"
    rm -f "$DIR/run/$name.pid"
    echo "killed $name (port $(port_of "$name"), pid $pid) at $now ms, $(date -d "@${now:0:-3}" +%H:%M:%S).${now: -3}"
    # Its ports stay in use until its last thread has exited, and a restart may follow at once.
    for _ in {1..500}; do
        [ "$(ps -o nlwp= -p "$pid" || echo 0)" -gt 1 ] || break
        sleep 0.01
    done
}

start_all() {
    local name started group
    ensure_built
    [ "$SECURE" = no ] || init_security
    remember
    write_confs
    started="$(date +%s%3N)"
    if [ -z "$NAMESRV" ]; then
        start_one namesrv
        wait_booted namesrv
    fi
    for name in "${MEMBERS[@]}"; do
        start_one "$name"
    done
    for name in "${MEMBERS[@]:0:3}"; do
        wait_booted "$name"
    done
    for ((group = 0; group < GROUP_COUNT; group++)); do
        wait_leader "$group"
        [ "$REGIONS" = 1 ] || add_standby "$group"
    done
    # A member that joins boots only once it is added.
    for name in "${MEMBERS[@]:3}"; do
        wait_booted "$name"
    done
    [ "$GROUP_COUNT" = 1 ] || wait_preferred
    start_console
    regions
    leaders
    grpc_endpoint
    console_url
    security_usage
    echo "serving after $(($(date +%s%3N) - started)) ms; export NAMESRV_ADDR=$NAMESRV_ADDR; logs are in $DIR/logs"
}

status() {
    local name pid metrics
    for name in namesrv "${MEMBERS[@]}"; do
        [ "$name" != namesrv ] || [ -z "$NAMESRV" ] || continue
        if pid="$(pid_of "$name")"; then
            metrics="$(port_in "$(conf_of "$name")" metricsPromExporterPort)"
            echo "$name: port $(port_of "$name"), pid $pid${metrics:+, metrics at http://127.0.0.1:$metrics/metrics}"
        else
            echo "$name: not running"
        fi
    done
    grpc_endpoint
    console_url
    security_usage
    regions
    cluster_list || die "nameserver $NAMESRV_ADDR cannot be asked"
}

main() {
    parse "$@"
    recall
    case "$ACTION" in
        start) start_all ;;
        stop)
            stop_console
            for name in "${MEMBERS[@]}" namesrv; do stop_one "$name"; done
            for name in "${MEMBERS[@]}" namesrv; do wait_stopped "$name"; done
            ;;
        status) status ;;
        quickstart)
            tool quickstart producer -n "$NAMESRV_ADDR" || die "the producer failed"
            tool quickstart consumer -n "$NAMESRV_ADDR" -c 1000 || die "the consumer failed"
            ;;
        kill-leader)
            [[ "${TARGET:-RaftNode00}" =~ ^RaftNode0([0-9])$ ]] || die "$TARGET is no group: RaftNode00, RaftNode01, ..."
            name="$(leader_name "${BASH_REMATCH[1]}")" || die "no leader of ${TARGET:-RaftNode00} is registered in nameserver $NAMESRV_ADDR"
            kill_one "$name"
            ;;
        kill)
            name="$(resolve)" || exit 1
            kill_one "$name"
            ;;
        restart)
            ensure_built
            name="$(resolve)" || exit 1
            stop_one "$name"
            wait_stopped "$name"
            start_one "$name"
            wait_booted "$name"
            ;;
        cut-regions | restore-regions)
            [ "$REGIONS" = 2 ] || die "$DIR was started without --regions 2"
            if [ "$ACTION" = cut-regions ]; then : >"$DIR/run/cut"; else rm -f "$DIR/run/cut"; fi
            ;;
        "") usage >&2 && exit 1 ;;
        *) die "unknown action $ACTION; fast-try.sh help shows all" ;;
    esac
}

main "$@"
