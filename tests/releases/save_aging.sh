#!/usr/bin/env bash
# save_aging.sh ANSER RELEASE: has a release's binary write keys with timed counters, and a keyspace with a quota.
#
# Creates aging.tar.gz in this directory's RELEASE, which aging.rs checks. Listens on 127.0.0.1, on ports
# PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive aging.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
context_of() { "$anser" get "$1" --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["context"])'; }

# Each start is a new dot author.
for start in 1 2 3; do
    start_cluster --nodes 1 --port "${PORT:-17400}"
    await_ready
    if [ "$start" = 1 ]; then
        "$anser" keyspace create logs --quota 50MiB
        "$anser" put cart "cart 0"
        context_of cart > cluster/stale.context
    fi
    "$anser" put setting "setting $start"
    "$anser" put cart "cart $start" --context "$(context_of cart)"
    context_of cart > cluster/current.context
    if [ "$start" != 3 ]; then
        kill "$dev"
        wait "$dev" || true
    fi
done

kill -9 "$(cat cluster/n1/pid)"
save_killed_node
