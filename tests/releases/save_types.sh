#!/usr/bin/env bash
# save_types.sh ANSER RELEASE: has a release's binary write a data directory with counters and collections,
# and an export and a backup of them.
#
# Creates types.tar.gz in this directory's RELEASE, which types.rs checks. Listens on 127.0.0.1, on ports PORT
# (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive types.tar.gz
port=${PORT:-17400}

export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that a few megabytes fill a memtable.
start_cluster --nodes 1 --port "$port"
await_ready
for _ in {1..30}; do "$anser" keyspace create bank --mode linearizable && break; sleep 1; done

run() { "$anser" "$@" --timeout 30s > /dev/null; }
# Writes every type in both modes, with increments, removals and expiry times.
types() {
    for key in "default/$1" "bank/$1"; do
        run put "$key-counter" 10
        run counter add "$key-counter" -3
        run map set "$key-map" name ada visits 1 gone x
        run map increment "$key-map" visits 2
        run map remove "$key-map" gone
        run set add "$key-set" a b $'\xff' --ttl 36500d
        run set remove "$key-set" b
        run sorted-set add "$key-scores" a 1 b inf
        run sorted-set increment "$key-scores" a 0.5
        run list push "$key-list" b c
        run list push "$key-list" a --front
        run set add "$key-emptied" a
        run set remove "$key-emptied" a
        run counter add "$key-brief" 1 --ttl 1s
    done
}

types table
head -c 12000000 /dev/zero | run put filler
run del filler
for _ in {1..600}; do
    curl -sf "http://127.0.0.1:$((port + 1))/metrics" | grep -q '^anser_sstables{shard="0"} [1-9]' && break
    sleep 0.1
done
types log
while "$anser" get bank/log-brief > /dev/null 2>&1; do sleep 0.1; done
for keyspace in default bank; do "$anser" export "$keyspace" > "cluster/$keyspace.jsonl"; done
"$anser" backup cluster/backup.anser

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
