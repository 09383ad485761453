# shellcheck shell=sh
# Sourced by launch.sh in the image, before a server starts. Applies what a compose file for
# RocketMQ's image says in its variables and volumes, and reports what has no effect.
#
# Invariant: data that is in /var/lib/raftmq stays in use.

say() { echo "$NAME: $*" >&2; }
mounts() { cut -d ' ' -f 5 /proc/self/mountinfo; }
# Whether one of two paths is in the other.
is_related() { case "$1/" in "$2"/*) ;; *) case "$2/" in "$1"/*) ;; *) false ;; esac ;; esac; }

# Java takes the home directory from the account.
java_home=/home/rocketmq unused=""
[ "$(id -u)" != 0 ] || java_home=/root
set -f
for option in ${JAVA_OPT:-} ${JAVA_OPT_EXT:-}; do
    case "$option" in
        -Duser.home=*) java_home="${option#*=}" ;;
        -Duser.timezone=*) export TZ="${option#*=}" ;;
        -Drocketmq.namesrv.addr=*) export NAMESRV_ADDR="${option#*=}" ;;
        -Dtls.* | -Drocketmq.home.dir=* | -Drocketmq.acl.plain.file=*) ;;
        -Dcom.rocketmq.proxy.configPath=* | -DRMQ_PROXY_HOME=*) ;;
        *) unused="$unused ${option%%=*}" ;;
    esac
done
set +f
unused="$unused${JAVA_OPTS:+ JAVA_OPTS}${MAX_HEAP_SIZE:+ MAX_HEAP_SIZE}"
unused="$unused${HEAP_NEWSIZE:+ HEAP_NEWSIZE}${MAX_POSSIBLE_HEAP:+ MAX_POSSIBLE_HEAP}"
[ -z "$unused" ] || say "there is no JVM, so these have no effect:$unused"

# The default directory is RocketMQ's if a volume is there. Otherwise it is on the image's volume.
data=store java_home="${java_home%/}"
[ "$NAME" != mqnamesrv ] || data=namesrv
for mount in $(mounts); do
    if is_related "$mount" "$java_home/$data" && [ "$HOME" = /var/lib/raftmq ]; then
        [ -e "$HOME/$data" ] || export HOME="${java_home:-/}"
    fi
    case "$mount/" in
        */logs/*) say "without logDir, the log goes to the container's output, not to $mount" ;;
    esac
done

if [ "$NAME" = mqbroker ]; then
    # The image's sample config must not rename a store that was created without it.
    case " $* " in
        *" -c"* | *" -bc"* | *" -pc"* | *" --"*[cC]onfig*) ;;
        *" --enable-proxy "* | *" -pm "*)
            if grep -s ^dLegerGroup= "$HOME/store/identity" | grep -qv '=broker-a$' \
                && [ "$(cat "$ROCKETMQ_HOME/conf/broker.conf")" = brokerName=broker-a ]; then
                set -- "$@" -c "$(mktemp)"
            fi
            ;;
    esac
    for mount in $(mounts | grep -E '/store(/|$)'); do
        store=$("$PROGRAM" "$@" -m 2> /dev/null | sed -n 's/^storePathRootDir=//p' | head -1)
        case "$store/" in
            /) ;;
            "$mount"/*)
                owner=$(stat -c %u "$mount")
                [ -w "$mount" ] || [ -w "$store" ] \
                    || say "UID $(id -u) cannot write to $mount; set the container's user to $owner"
                ;;
            *) say "the store is $store, and NOT on the volume $mount; set storePathRootDir" ;;
        esac
    done
fi
