#!/bin/sh
# Replaces this shell by the container's command, so that SIGTERM reaches the program: a broker that leads then hands leadership over.

# RocketMQ's image takes a role from this variable, in place of the first argument.
case "${NODE_ROLE:-}" in
    nameserver | broker | controller)
        [ $# = 0 ] || shift
        set -- "$NODE_ROLE" "$@"
        ;;
esac
case "${1:--}" in
    nameserver) shift && set -- ./mqnamesrv "$@" ;;
    broker) shift && set -- ./mqbroker "$@" ;;
    standalone | -*)
        [ "${1:-}" != standalone ] || shift
        set -- raftmq standalone --bind 0.0.0.0 --dir "$HOME/standalone" "$@"
        ;;
esac
# The image starts in its bin directory, as RocketMQ's does. For a program that is called by its
# bare name, relative paths are on the volume instead.
case "$1" in
    */*) ;;
    *) [ "$PWD" != /opt/raftmq/bin ] || [ ! -f "$1" ] || cd /var/lib/raftmq || exit ;;
esac
case "$1" in
    # Without a logDir in the conf, both programs log to standard error.
    mqnamesrv | mqbroker) exec "$@" 2>&1 ;;
    *) exec "$@" ;;
esac
