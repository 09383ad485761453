#!/bin/bash
# The S3 server of the archive's tests: SeaweedFS, on loopback and without outbound connections.
#
#   seaweedfs.sh find                            prints the binary's path, or fails with the reason
#   seaweedfs.sh serve DIR KEY SECRET PORT...    eight ports: S3, the filer, and six internal ones
set -euo pipefail

CACHED="${RAFTMQ_CACHE:-$HOME/.cache/raftmq}/seaweedfs"
if ! WEED="$(PATH="$CACHED:$PATH" command -v weed)"; then
    echo "SeaweedFS is not installed: put weed 4.09 on the PATH, or run deploy/bin/setup.sh --tests" >&2
    exit 1
fi
if [ "$*" = find ]; then
    echo "$WEED"
    exit
fi
if [ "${1:-}" != serve ] || [ $# != 12 ]; then
    echo "usage: seaweedfs.sh find | serve DIR KEY SECRET PORT1 ... PORT8" >&2
    exit 2
fi

WEED="$(readlink -f "$WEED")"
mkdir -p "$2/data"
cd "$2"
cat > s3.json << EOF
{"identities": [{"name": "tests", "actions": ["Read", "Write", "List"],
                 "credentials": [{"accessKey": "$3", "secretKey": "$4"}]}]}
EOF
shift 4
# An empty environment, because it would take settings, credentials and proxies from there.
exec env -i HOME="$PWD" "$WEED" -logtostderr server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 \
    -master.telemetry=false -master.telemetry.url= -master.metrics.address= -master.peers=none \
    -s3 -s3.config=s3.json -s3.iam=false -s3.port.iceberg=0 \
    -s3.localSocket=s3.sock -filer.localSocket=filer.sock \
    -volume.max=64 -master.volumeSizeLimitMB=1024 \
    -s3.port="$1" -filer.port="$2" -master.port="$3" -volume.port="$4" \
    -s3.port.grpc="$5" -filer.port.grpc="$6" -master.port.grpc="$7" -volume.port.grpc="$8"
