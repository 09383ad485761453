#!/bin/bash
# The first process of a node, in namespaces of its own: boot.sh DIRECTORY CGROUP...
set -euo pipefail
[ $$ = 1 ] || { echo "boot.sh: this is not a new process namespace" >&2 && exit 1; }
cd "$1"
shift
hostname "${PWD##*/}"

# The node sees only its own cgroups, and can change nothing else in /sys.
mount -t tmpfs run /run
mkdir /run/cgroup
mount -t tmpfs cgroup /run/cgroup
for cgroup; do
    hierarchy="$(cut -d / -f 5 <<< "$cgroup")"
    mount --mkdir --bind "$cgroup" "/run/cgroup/$hierarchy"
done
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup

# Only the network's sysctls belong to a namespace. The kubelet insists on six others, and gets
# copies of them.
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" > "/run/${setting##*/}"
    mount --bind "/run/${setting##*/}" "/proc/sys/${setting%=*}"
done
echo 1 > /proc/sys/net/ipv4/ip_forward

for directory in lib log; do
    mkdir -p "$directory"
    mount --bind "$directory" "/var/$directory"
done
mount --make-rshared /

containerd --config containerd.toml &>> containerd.log &
until [ -S /run/containerd/containerd.sock ]; do sleep 0.1; done
if [ ! -e imported ]; then
    ctr --namespace k8s.io images import ../images.tar
    touch imported
fi
kubelet --config kubelet.json --kubeconfig ../kubeconfig --node-ip "$NODE_IP" \
    --node-labels "topology.kubernetes.io/zone=$NODE_ZONE" &>> kubelet.log &
kube-proxy --kubeconfig ../kubeconfig --proxy-mode nftables --conntrack-max-per-core 0 \
    --oom-score-adj 0 &>> kube-proxy.log &
wait -n
