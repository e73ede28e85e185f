#!/usr/bin/env bash
# save_groups.sh ANSER RELEASE: has a release's binary write grouped keyspaces, and a backup of them.
#
# Creates groups.tar.gz in this directory's RELEASE, which groups.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive groups.tar.gz

export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that a few megabytes fill a memtable.
start_cluster --nodes 1 --port "${PORT:-17400}"
await_ready

for mode in available linearizable; do
    "$anser" keyspace create "$mode" --grouped --mode "$mode"
    for key in '{ada}1' '{ada}2' '{ada}4' '{bob}1' alone; do "$anser" put "$mode/$key" flushed; done
done
for key in {1..7}; do head -c 1000000 /dev/zero | "$anser" put --timeout 30s "filler$key"; done
sleep 3
for mode in available linearizable; do
    "$anser" del "$mode/{ada}2"
    "$anser" put "$mode/{ada}3" logged
done
"$anser" backup cluster/groups.anser --keyspace available --keyspace linearizable

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
