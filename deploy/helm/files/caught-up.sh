#!/bin/bash
# Startup probe of a member: succeeds once it votes and is at most about a second behind its leader.
# /readyz alone is not enough to let an upgrade continue, because it does not count entries that
# the member has yet to receive.
set -euo pipefail

# status ID_PATTERN ROLE_PATTERN COLUMN: a column of the matching row of the member table.
status() {
    mqadmin memberStatus -b 127.0.0.1:10911 | awk -v id="$1" -v role="$2" -v name="$3" '
        NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i }
        $1 ~ id && $column["#Role"] ~ role { print $column[name]; found = 1 }
        END { exit !found }'
}

healthy.sh 5557 /readyz
committed="$(status . '^leader$' '#Committed')"
sleep 1
applied="$(status "^n${POD_NAME##*-}$" '^(leader|voter)$' '#Applied')"
echo "applied $applied of $committed entries"
[ "$applied" -ge "$committed" ]
