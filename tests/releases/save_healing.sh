#!/usr/bin/env bash
# save_healing.sh ANSER RELEASE: has a release's binary write data directories in the middle of healing: with a
# replaced member, stubs of expired values, and a hole that waits for a source.
#
# Creates healing.tar.gz in this directory's RELEASE, which healing.rs checks. It takes seven minutes, since
# expired values become stubs only after six. Listens on 127.0.0.1, on ports 17400 to 17407.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive healing.tar.gz
pids=()
trap 'kill "${pids[@]}" 2> /dev/null || true; wait; rm -rf "$work"' EXIT

export ANSER_PROFILE=$work/cluster/client.toml
export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that a few megabytes fill a memtable.
export ANSER_STORAGE_COMMIT_LOG=files # It leaves no obsolete bytes, which keeps the archive small.

# Repeats a command for up to ten minutes, until it succeeds.
await() {
    for _ in {1..1200}; do "$@" && return; sleep 0.5; done
    echo "timed out: $*" >&2
    exit 1
}
page() { curl -sf "http://127.0.0.1:$((17399 + 2 * $1))/$2"; }
is_ready() { page "$1" ready > /dev/null; }
has() { page "$1" metrics | grep -Eq "^$2(\{[^}]*\})? [1-9]"; }
is_replaced() { "$anser" cluster ring --json | jq -e '.settled and .members.n4.replicas == 0' > /dev/null; }
has_hole() {
    "$anser" get damaged --consistency two --timeout 1s > /dev/null 2>&1 || true
    has 1 anser_holes
}
put() { "$anser" put --consistency all --timeout 30s "$@" > /dev/null; }
start() {
    for node in "$@"; do
        "$anser" node --config "cluster/n$node/node.toml" 2>> "n$node.log" &
        pids[node]=$!
    done
    for node in "$@"; do await is_ready "$node"; done
}
stop() {
    for node in "$@"; do
        kill "${pids[node]}"
        wait "${pids[node]}"
        unset 'pids[node]'
    done
}

"$anser" dev --dir cluster --nodes 4 --port 17400 --no-restart > ready 2> dev.log &
pids[0]=$!
await grep -qx ready ready
for node in 1 2 3 4; do await grep -Eq '^format 1[1-9]$' "cluster/n$node/data/identity"; done
stop 0

# n4 stays down, so it is replaced, and tombstone GC is paused.
ANSER_CLUSTER_REPLACE_AFTER=2s start 1 2 3
await is_replaced

# The damage must be far from all that a start reads: the metadata of its table, and the end of the file.
# Uncompressed zeros provide the distance, and take no room in the archive.
"$anser" keyspace alter default --compression off
marker='this text is about to be damaged'
{ head -c 2000000 /dev/zero; echo "$marker"; head -c 2000000 /dev/zero; } > cluster/damaged.txt
put damaged --file cluster/damaged.txt
put intact 'in a table'
put expired-small 'for a second' --ttl 1s
head -c 10000 /dev/zero | put expired-large --ttl 1s
for key in ballast-1 ballast-2 filler; do head -c 12000000 /dev/zero | put "$key"; done
"$anser" del --consistency all --timeout 30s filler > /dev/null
for node in 1 2 3; do await has "$node" anser_sstables; done

# The restart empties the caches, which would hide the damage.
stop 1 2 3
start 1 2 3
for node in 1 2 3; do await has "$node" anser_stubs; done

# Without n2, the hole of n1 has too few sources.
stop 2
# The same column of the parity row, which is the last one, is damaged too.
for volume in cluster/n1/data/store/volumes/*/db; do
    grep -obUaF ANSERRW1 "$volume" | cut -d: -f1 > rows
    parity=$(tail -n 1 rows)
    while IFS=: read -r offset _; do
        [ "$offset" -lt "$parity" ] || continue
        row=$(awk -v offset="$offset" '$1 <= offset' rows | tail -n 1)
        for place in "$offset" $((parity + offset - row)); do
            printf '!' | dd of="$volume" bs=1 seek="$place" conv=notrunc status=none
        done
    done < <(grep -obUaF "$marker" "$volume")
done
await has_hole
stop 1 3

rm -f cluster/n?/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
