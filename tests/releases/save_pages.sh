#!/usr/bin/env bash
# save_pages.sh ANSER RELEASE: has a release's binary write a paged collection, and a backup and an export in
# pieces.
#
# Creates pages.tar.gz in this directory's RELEASE, which pages.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive pages.tar.gz
trap 'kill "$dev" 2> /dev/null || true; wait; rm -rf "$work"' EXIT

# Starts a cluster with one linearizable keyspace. Both have the given name.
start() {
    export ANSER_PROFILE=$work/$1/client.toml
    "$anser" dev --dir "$1" --nodes 1 --port "${PORT:-17400}" --no-restart > "$1.ready" 2> log &
    dev=$!
    for _ in {1..600}; do grep -qsx ready "$1.ready" && break; sleep 0.1; done
    "$anser" keyspace create "$1" --mode linearizable
}

stop() {
    kill "$dev"
    wait "$dev"
}

ANSER_LIMITS_MEMORY=128MiB start paged
members=()
for number in {1..300}; do members+=("$(printf %0200d "$number")" "$number"); done
"$anser" sorted-set add paged/scores "${members[@]}"
# The fillers cause a flush to SSTables.
for key in {1..7}; do head -c 1000000 /dev/zero | "$anser" put --timeout 30s "filler$key"; done
sleep 3
# This edit stays in the register.
"$anser" sorted-set remove paged/scores "${members[0]}"
sleep 1
stop

# Another cluster, whose data directory would be too large to save.
start large
for number in {1..90}; do "$anser" list push large/jobs "$(printf %050000d "$number")" > /dev/null; done
"$anser" backup paged/pages.anser --keyspace large
"$anser" export large > paged/pages.jsonl
stop

"$anser" store check paged/n1/data
rm paged/n1/{log,pid}
tar -C paged --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
