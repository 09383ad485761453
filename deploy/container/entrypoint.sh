#!/bin/sh
# Replaces this shell by the container's command, so that SIGTERM reaches the program: a broker that leads then hands leadership over.
case "${1:-}" in
    "")
        echo "usage: mqnamesrv | mqbroker -c FILE | any other command, such as mqadmin or raftmq console" >&2
        exit 1
        ;;
    # Without a logDir in the conf, both programs log to standard error.
    mqnamesrv | mqbroker) exec "$@" 2>&1 ;;
    *) exec "$@" ;;
esac
