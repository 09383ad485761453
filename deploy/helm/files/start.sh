#!/bin/bash
# Starts a member with the credentials of a Secret. They are config keys, so they are added to a
# copy of the config file that exists only in memory.
set -euo pipefail
umask 077
config="/run/raftmq/$POD_NAME.conf"
keys='initAuthenticationUser|innerClientAuthenticationCredentials'

# Other lines are ignored, so the Secret may hold a whole file of mqadmin initSecurity.
if ! credentials="$(sed $'1s/^\xef\xbb\xbf//' /etc/raftmq-secrets/broker.conf |
    grep -aiE "^[[:space:]]*($keys)[[:space:]]*[=:]")"; then
    echo "broker.conf in security.access.credentialsSecret sets neither ${keys/|/ nor }" >&2
    exit 1
fi
cat "/etc/raftmq/$POD_NAME.conf" >"$config"
printf '\n%s\n' "$credentials" >>"$config"
exec mqbroker -c "$config" 2>&1
