#!/bin/bash
# Simulates the seeds FIRST..END with all features. Continues after a failure, and then exits with 1.
# Some scenarios exclude others, and a seed with two regions takes four times as long. So each of
# those gets ten of every 500 seeds.
set -euo pipefail

NUMBER='^(0|[1-9][0-9]*)$'
if [ $# != 3 ] || ! [[ $2 =~ $NUMBER && $3 =~ $NUMBER ]] || (($2 >= $3 || $2 % 500 || $3 % 500)); then
    echo "usage: all-features.sh SIMULATOR FIRST END, with multiples of 500 and FIRST below END" >&2
    exit 2
fi
SIMULATOR="$1"
COMMON=(--pop --dedup --link)
status=0

# run FROM TO OPTION...: simulates a part of the current block.
run() {
    "$SIMULATOR" "$((block + $1))..$((block + $2))" "${@:3}" || status=1
}

for ((block = $2; block < $3; block += 500)); do
    run 0 420 "${COMMON[@]}" --lite
    run 420 430 --pull --members-change
    run 430 440 --pull --outages
    run 440 450 --pull --adopt
    run 450 460 --pull --takeover
    run 460 470 "${COMMON[@]}" --lite --services
    run 470 480 "${COMMON[@]}" --lite --regions
    run 480 490 "${COMMON[@]}" --archive
    run 490 500 "${COMMON[@]}" --lite --members-change
done
exit "$status"
