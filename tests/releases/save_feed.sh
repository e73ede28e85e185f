#!/usr/bin/env bash
# save_feed.sh ANSER RELEASE: has a release's binary write keyspaces with change feeds, and a cursor for each.
#
# Creates feed.tar.gz in this directory's RELEASE, which feed.rs checks. Needs curl and jq. Listens on
# 127.0.0.1, on ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive feed.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
export ANSER_TESTING_RETRY_WINDOW=10s # Tombstone GC waits for it.
start_cluster --nodes 1 --port "${PORT:-17400}"
await_ready

# await_metric PATTERN waits up to two minutes for a matching line.
await_metric() {
    for _ in {1..600}; do
        curl -sf "http://127.0.0.1:$((${PORT:-17400} + 1))/metrics" | grep -q "^$1" && return
        sleep 0.2
    done
    echo "timed out: $1" >&2
    exit 1
}

modes=(available linearizable)
for mode in "${modes[@]}"; do
    "$anser" keyspace create "$mode" --mode "$mode" --feed 364d
    for key in kept erased {flushed,logged}-{put,delete}; do "$anser" put "$mode/$key" old; done
done
# A new retention makes the shard sample its log, and the next sample is weeks away. A sample after the cursor
# would become the horizon in a year, and the test would then get a resync.
for mode in "${modes[@]}"; do
    "$anser" keyspace alter "$mode" --feed 365d
    "$anser" feed "$mode" | tail -n 1 | jq -er .cursor > "cluster/$mode.cursor"
done

# These keys leave only purge markers.
for mode in "${modes[@]}"; do "$anser" del "$mode/erased"; done
await_metric 'anser_tombstones{shard="0"} [1-9]'
await_metric 'anser_tombstones{shard="0"} 0'

change() {
    for mode in "${modes[@]}"; do
        "$anser" put "$mode/$1-put" new
        "$anser" del "$mode/$1-delete"
    done
}
change flushed
for key in {1..7}; do head -c 1000000 /dev/zero | "$anser" put "filler$key"; done
await_metric 'anser_sstables{shard="0"} [1-9]'
change logged

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
