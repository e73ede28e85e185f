#!/usr/bin/env bash
# save_sparse.sh ANSER RELEASE: has a release's binary write sparse SSTables, and the position of scrubbing.
#
# Creates sparse.tar.gz in this directory's RELEASE, which sparse.rs checks.
# Listens on 127.0.0.1, on ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive sparse.tar.gz
port=${PORT:-17400}

export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that indexes of 2 MiB count as large.
export ANSER_LIMITS_SCRUB=20s
export ANSER_STORAGE_COMMIT_LOG=files # It leaves no obsolete bytes, which keeps the archive small.
start_cluster --nodes 1 --port "$port"

# Repeats a command for up to ten minutes, until it succeeds.
await() {
    for _ in {1..1200}; do "$@" && return; sleep 0.5; done
    echo "timed out: $*" >&2
    exit 1
}
are_tables_small() {
    curl -sf "http://127.0.0.1:$((port + 1))/metrics" |
        awk '/^anser_table_bytes/ { bytes += $2 } END { exit !(bytes > 0 && bytes < 400000) }'
}
# rows KEYSPACE COUNT BYTES writes values that hold the number of their row, padded with zeros.
rows() {
    awk -v count="$2" -v format="{\"key\":\"row-%d\",\"value\":\"%0$3d\"}\n" \
        'BEGIN { for (row = 1; row <= count; row++) printf format, row, row }' |
        "$anser" load --keyspace "$1" --timeout 30s -
}

await grep -qx ready ready
await grep -Eq '^format 1[1-9]$' cluster/n1/data/identity

# Each of these values fills a block, so their indexes soon make all further flushes sparse.
"$anser" keyspace create ballast
rows ballast 150000 3900
rows default 4000 1000
rows ballast 4000 3900
"$anser" keyspace drop ballast --yes
await are_tables_small
# The volumes that hold mostly dropped tables are rewritten meanwhile.
sleep 30
"$anser" put logged 'in the log'

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
