#!/usr/bin/env bash
# save_kept.sh ANSER RELEASE: has a release's binary leave kept replies, by killing it before it confirms them.
#
# Creates kept.tar.gz in this directory's RELEASE, which kept.rs checks. Needs curl and redis-cli. Listens on
# 127.0.0.1, on ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive kept.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
start_cluster --nodes 1 --port "${PORT:-17400}" --linearizable db2
await_ready

redis() { redis-cli -e -h 127.0.0.1 -p "${PORT:-17400}" -n 2 "$@" > /dev/null; }

redis RPUSH jobs first second third
redis SET token secret
for key in {1..7}; do head -c 1000000 /dev/zero | "$anser" put --timeout 30s "filler$key"; done
for _ in {1..600}; do
    curl -sf "http://127.0.0.1:$((${PORT:-17400} + 1))/metrics" | grep -q '^anser_sstables{shard="0"} [1-9]' && break
    sleep 0.2
done
redis LPOP jobs
redis GETDEL token
# A small reply is confirmed after a second.
kill -KILL "$(cat cluster/n1/pid)"

save_killed_node
