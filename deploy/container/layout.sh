#!/bin/bash
# Adds to an image what compose files and tests expect of RocketMQ's image: layout.sh [ROOT]
set -euo pipefail
cd "${1:-/}"

# A new volume inherits this mode, so it also works for a container that runs as another user.
install -d -m 1777 var/lib/raftmq home/rocketmq{,/store,/logs,/namesrv} opt/raftmq/conf
# Whichever version a path names, a file that is mounted there ends up in our installation.
for version in 4.{5..9}.{0..9} 5.{0..9}.{0..9}; do
    ln -s /opt/raftmq "home/rocketmq/rocketmq-$version"
done
echo '{}' > opt/raftmq/conf/rmq-proxy.json
echo brokerName=broker-a > opt/raftmq/conf/broker.conf
# Start commands often append to them.
chmod 666 opt/raftmq/conf/{rmq-proxy.json,broker.conf}
