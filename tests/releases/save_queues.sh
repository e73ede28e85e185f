#!/usr/bin/env bash
# save_queues.sh ANSER RELEASE: has a release's binary leave a range tombstone, by killing it during the flush, and
# a short paged list with packed results.
#
# Creates queues.tar.gz in this directory's RELEASE, which queues.rs checks. Run the script again if that test finds
# no pending flush. Needs curl and redis-cli. Listens on 127.0.0.1, on ports PORT (default 17400) and PORT + 1.
#
# Deliberately absent: pages of format 2, which remain only in a stream of many MiB that has exceeded 1 GiB.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive queues.tar.gz

port=${PORT:-17400}
export ANSER_LIMITS_MEMORY=128MiB
start_cluster --nodes 1 --port "$port" --linearizable db2
await_ready

redis() { redis-cli -e -h 127.0.0.1 -p "$port" -n 2 "$@" > /dev/null; }

# await_metric PATTERN
await_metric() {
    for _ in {1..600}; do
        curl -sf "http://127.0.0.1:$((port + 1))/metrics" | grep -qx "$1" && return
        sleep 0.1
    done
    return 1
}

for half in 1 2; do
    head -c 8500000 /dev/zero | redis -x RPUSH trimmed
    await_metric "anser_collection_flushes_total $half"
done
for job in {1..40}; do redis RPUSH busy "$(printf '%0100d' "$job")"; done
await_metric 'anser_collection_flushes_total 3'
await_metric 'anser_sstables{shard="0"} [1-9].*'

# The large item makes the flush take longer than the kill.
pid=$(cat cluster/n1/pid)
{
    echo MULTI
    echo "RPUSH trimmed first $(head -c 1000000 /dev/zero | tr '\0' x) last"
    echo LTRIM trimmed 2 -1
    echo EXEC
} | redis
kill -KILL "$pid"

kill "$dev" 2> /dev/null || true
wait "$dev" || true
"$anser" store check cluster/n1/data
rm -f cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
