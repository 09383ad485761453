#!/bin/sh
# RocketMQ keeps fast-try.sh in this directory, so its tutorials name this path.
exec bash "$(dirname "$(readlink -f "$0")")/../fast-try.sh" "$@"
