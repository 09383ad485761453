# shellcheck shell=sh
# Sourced by the launchers: runs the program that has the launcher's name. It has to run in dash and bash, as tutorials start
# launchers with `sh`.
HERE=$(dirname "$(readlink -f "$0")")
NAME=$(basename "$(readlink -f "$0")")
# In an unpacked package the programs stand beside this folder; a checkout builds them first when there are none.
PROGRAM="$HERE/../lib/$NAME"
[ -x "$PROGRAM" ] || PROGRAM=$(bash "$HERE/program.sh" "$NAME") || exit 1
# As in RocketMQ: conf/plain_acl.yml, conf/acl and conf/tools.yml are looked up below it.
export ROCKETMQ_HOME="${ROCKETMQ_HOME:-$(dirname "$HERE")}"
case "$NAME $*" in
    mqbroker* | mqnamesrv* | "raftmq proxy"*)
        # Only the image has both directories.
        [ ! -d "$HERE/../lib" ] || [ ! -d "$HERE/../container" ] || . "$HERE/../container/environment.sh"
        ;;
esac
exec "$PROGRAM" "$@"
