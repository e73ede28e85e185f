#!/usr/bin/env bash
# save_registers.sh ANSER RELEASE: has a release's binary write a data directory with a linearizable keyspace.
#
# Creates registers.tar.gz in this directory's RELEASE, which registers.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive registers.tar.gz
port=${PORT:-17400}

export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that a few megabytes fill a memtable.
start_cluster --nodes 1 --port "$port"
await_ready
for _ in {1..30}; do "$anser" keyspace create bank --mode linearizable && break; sleep 1; done

put() { "$anser" put --timeout 30s "$@" > /dev/null; }
# Writes a value, a tombstone and two values with a TTL, and saves the replies to gets of the live ones.
registers() {
    put "bank/$1-value" first
    put "bank/$1-value" second
    put "bank/$1-deleted" gone
    "$anser" del "bank/$1-deleted" > /dev/null
    put "bank/$1-lasting" 'for a century' --ttl 36500d
    put "bank/$1-brief" 'for a second' --ttl 1s
    for key in value lasting; do "$anser" get "bank/$1-$key" --json > "cluster/$1-$key.json"; done
}

registers table
head -c 12000000 /dev/zero | put filler
"$anser" del --timeout 30s filler > /dev/null
for _ in {1..600}; do
    curl -sf "http://127.0.0.1:$((port + 1))/metrics" | grep -q '^anser_sstables{shard="0"} [1-9]' && break
    sleep 0.1
done
registers log

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
