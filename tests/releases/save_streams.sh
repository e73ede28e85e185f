#!/usr/bin/env bash
# save_streams.sh ANSER RELEASE: has a release's binary write streams and sketches, with a backup and an export.
#
# Creates streams.tar.gz in this directory's RELEASE, which streams.rs checks. Needs redis-cli and curl. Listens on
# 127.0.0.1, on ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive streams.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
start_cluster --nodes 1 --port "${PORT:-17400}" --linearizable db2
await_ready

# redis DATABASE COMMAND... fails if the reply is an error.
redis() {
    redis-cli -e -h 127.0.0.1 -p "${PORT:-17400}" -n "$@" > /dev/null
}

has_pages() { [ "$("$anser" scan db2 --count --pages)" -gt 0 ]; }
has_sstables() {
    curl -sf "http://127.0.0.1:$((${PORT:-17400} + 1))/metrics" | grep -q '^anser_sstables{shard="0"} [1-9]'
}

# Repeats a command for about a minute, until it succeeds.
await() {
    for _ in {1..600}; do "$@" && return; sleep 0.1; done
    echo "timed out: $*" >&2
    exit 1
}

redis 2 XADD empty MAXLEN 0 7-0 field value
# Enough to be paged.
for number in {1..60}; do redis 2 XADD jobs "$number-0" field "$(printf %01000d "$number")"; done
redis 2 XGROUP CREATE jobs workers 0
redis 2 XREADGROUP GROUP workers ada COUNT 3 STREAMS jobs '>'
for database in 0 2; do
    redis "$database" PFADD sparse ada grace
    redis "$database" PFADD dense {1..5000}
done
await has_pages
# The fillers cause a flush to SSTables.
for key in {1..7}; do head -c 1000000 /dev/zero | "$anser" put --timeout 30s "filler$key"; done
await has_sstables
# These edits stay in the register.
redis 2 XACK jobs workers 1-0
redis 2 XDEL jobs 60-0
"$anser" backup cluster/streams.anser --keyspace db2
"$anser" export db2 > cluster/streams.jsonl
"$anser" put logged 'in the log'

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
