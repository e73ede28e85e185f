#!/usr/bin/env bash
# save_confirmations.sh ANSER RELEASE: has a release's binary write a ring record with two excluded members, of
# which the second has confirmed the exclusion of the first.
#
# Creates confirmations.tar.gz in this directory's RELEASE, which confirmations.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) to PORT + 9.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive confirmations.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
export ANSER_STORAGE_COMMIT_LOG=files # It leaves no obsolete bytes, which keeps the archive small.
ANSER_CLUSTER_REPLACE_AFTER=2s start_cluster --nodes 5 --port "${PORT:-17400}"

# Repeats a command for up to two minutes, until it succeeds.
await() {
    for _ in {1..240}; do "$@" && return; sleep 0.5; done
    echo "timed out: $*" >&2
    exit 1
}
# Whether this many members are replaced, their replicas have moved, and the others have confirmed.
is_healed() {
    "$anser" cluster status --json |
        jq -e --argjson count "$1" '.moving == 0 and ([.removals[]? | select(.held == null)] | length) == $count' > /dev/null
}

await grep -qx ready ready
for node in 1 2 3 4 5; do await grep -Eq '^format 1[2-9]$' "cluster/n$node/data/identity"; done
"$anser" put --consistency all --timeout 30s k kept > /dev/null
kill "$(cat cluster/n5/pid)"
await is_healed 1
kill "$(cat cluster/n4/pid)"
await is_healed 2

kill "$dev"
wait "$dev"
rm -f cluster/n?/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
