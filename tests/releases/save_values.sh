#!/usr/bin/env bash
# save_values.sh ANSER RELEASE: has a release's binary write a data directory with value tables.
#
# Creates values.tar.gz in this directory's RELEASE, which values.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive values.tar.gz
port=${PORT:-17400}

export ANSER_LIMITS_MEMORY=128MiB # The minimum, so that a few megabytes fill a memtable.
start_cluster --nodes 1 --port "$port"
await_ready
metrics() { curl -sf "http://127.0.0.1:$((port + 1))/metrics"; }
for _ in {1..600}; do grep -q '^format.* 1[0-9]$' cluster/n1/data/identity && break; sleep 0.1; done

# put KEY LETTER writes a million copies of the letter. Seven such values fill a memtable.
put() { head -c 1000000 /dev/zero | tr '\0' "$2" | "$anser" put --timeout 30s "$1" > /dev/null; }
for key in a b c d e f g; do put "$key" "$key"; done
# The second flush makes most of the first value table garbage, so the rest is relocated.
"$anser" del a > /dev/null
for key in b c d e h i j; do put "$key" "${key^}"; done
for _ in {1..600}; do metrics | grep -q '^anser_compactions_total [1-9]' && break; sleep 0.1; done
sleep 5
# This log record replaces a head.
put f F

kill "$dev"
wait "$dev"
"$anser" store check cluster/n1/data
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
