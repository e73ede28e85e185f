#!/usr/bin/env bash
# save_queues.sh ANSER RELEASE: has a release's binary leave a range tombstone, by killing it during the flush, a
# short paged list with packed results, and a stream with pages of format 2.
#
# Creates queues.tar.gz in this directory's RELEASE, which queues.rs checks. Run the script again if that test finds
# no pending flush. Needs curl and redis-cli. Listens on 127.0.0.1, on ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive queues.tar.gz

port=${PORT:-17400}
export ANSER_LIMITS_MEMORY=128MiB
# Pages of format 2 would otherwise need a stream of over 1 GiB.
export ANSER_TESTING_UNSIZED_BYTES=20000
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
# Only a tree of three levels has a page of format 2.
redis EVAL "for n = 1, 400 do redis.call('XADD', KEYS[1], n, 'f', string.rep('x', 8200)) end" 1 events
await_metric 'anser_collection_flushes_total 4'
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

save_killed_node
