#!/usr/bin/env bash
# save_damage.sh ANSER RELEASE: has a release's binary write an intact data directory with all that the recovery from
# damage needs: unflushed frames in both kinds of log, slot copies, the tail, index copies and two identities.
#
# Creates damage.tar.gz in this directory's RELEASE, which damage.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive damage.tar.gz
store=cluster/n1/data/store

export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that a few megabytes fill a memtable.

# Repeats a command for up to a minute, until it succeeds.
await() {
    for _ in {1..120}; do "$@" && return; sleep 0.5; done
    echo "timed out: $*" >&2
    exit 1
}
# Starts the node with this kind of commit log.
start() {
    rm -f ready
    ANSER_STORAGE_COMMIT_LOG=$1 start_cluster --nodes 1 --port "${PORT:-17400}"
    await grep -qsx ready ready
}
stop() {
    kill "$dev"
    wait "$dev"
}
put() { "$anser" put --timeout 30s "$@" > /dev/null; }
# holds DIRECTORY TEXT tells whether a file in that directory of the store contains the text.
holds() { grep -rqsaF "$2" "$store/$1"; }
# Writes another filler, unless the first values are flushed.
fillers=0
flush() {
    holds volumes 'in a table' && holds volumes 'superseded' && return
    fillers=$((fillers + 1))
    head -c 1000000 /dev/zero | put "filler-$fillers"
    return 1
}

start sled
# The last file that the raise of the format creates.
await test -e "$store/tail/start"
# Values then lie verbatim in the volumes.
"$anser" keyspace alter default --compression off
"$anser" keyspace create bank --mode linearizable
"$anser" counter add bank/balance 3 > /dev/null
put flushed 'in a table'
put changed 'superseded'
put deleted 'for a while'
await flush
put changed 'in the log database'
"$anser" del --timeout 30s deleted > /dev/null
stop

# This start seals the segments, and lists their records in the tail's file `start`.
start files
put logged 'in a segment file'
"$anser" counter add bank/balance 4 > /dev/null
stop

await holds log 'in the log database'
await holds segments 'in a segment file'
if holds volumes 'in the log database'; then
    echo "the last writes were flushed" >&2
    exit 1
fi
ls "$store"/{identity,slots/[0-9]*,tail/[0-9]*} > /dev/null
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
