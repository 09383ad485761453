#!/bin/bash
# Another S3 server for the archive's tests, on loopback and without outbound connections.
# $RAFTMQ_MINIO is a directory with the binaries `minio` and `mc`.
#
#   minio.sh find                            prints the binary's path, or fails with the reason
#   minio.sh serve DIR KEY SECRET PORT...    the first port serves S3
set -euo pipefail

if [ ! -x "${RAFTMQ_MINIO:-}/minio" ] || [ ! -x "$RAFTMQ_MINIO/mc" ]; then
    echo "RAFTMQ_MINIO must name a directory with minio and mc" >&2
    exit 1
fi
BIN="$(readlink -f "$RAFTMQ_MINIO")"
if [ "$*" = find ]; then
    echo "$BIN/minio"
    exit
fi

cd "$2"
mc() {
    env -i HOME="$PWD" "$BIN/mc" "$@"
}
# The tests inspect the objects without a signature. Those of brokers are still verified.
until mc alias set it "http://127.0.0.1:$5" "$3" "$4" && mc mb -p it/raftmq \
    && mc anonymous set public it/raftmq; do
    kill -0 $$
    sleep 0.2
done &
exec env -i HOME="$PWD" MINIO_ROOT_USER="$3" MINIO_ROOT_PASSWORD="$4" MINIO_BROWSER=off \
    MINIO_UPDATE=off "$BIN/minio" server --quiet --address "127.0.0.1:$5" data
