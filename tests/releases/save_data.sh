#!/usr/bin/env bash
# save_data.sh ANSER RELEASE: has a release's binary write the data folder that later builds must read.
#
# Makes data.tar.gz in this folder's RELEASE. What is in it is checked by data.rs, for each release alike. It listens on
# 127.0.0.1, UDP and TCP ports 17400 to 17405.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive data.tar.gz

export ANSER_LIMITS_MEMORY=128MiB # the least: a few megabytes fill a memtable
start_cluster --port 17400
await_ready

put() { "$anser" put --consistency all --timeout 30s "$@" > /dev/null; }
rows() { seq "$1" "$2" | sed "s/.*/{\"key\":\"row-&\",\"value\":\"the $3 value of row &\"}/" | "$anser" load --consistency all -; }
context() { "$anser" get "$1" --json | sed 's/.*"context":"\([^"]*\)","receipt".*/\1/'; }

# An access list, which makes the ring record format 3.
for _ in {1..30}; do "$anser" access revoke leaked && break; sleep 1; done
"$anser" access list --json > cluster/access.json

# What tables will hold.
rows 1 100 first
rows 41 60 second
for i in {1..5}; do "$anser" del --consistency all "row-$i" > /dev/null; done
put cart bread
seen=$(context cart)
put cart 'bread, milk' --context "$seen"
put cart 'bread, eggs' --context "$seen"
put list 'in a table'
put lasting 'for a century' --ttl 36500d
put brief 'for a second' --ttl 1s
put empty --allow-empty --file /dev/null
printf '\xff\x00\x01' | put bytes
yes 'a large value' | head -c 5000000 > large
put large --file large

# Fills the memtables, so that they are written.
head -c 8000000 /dev/zero > filler
put filler --file filler
"$anser" del --consistency all --timeout 30s filler > /dev/null
for port in 17401 17403 17405; do
    for _ in {1..600}; do
        curl -sf "http://127.0.0.1:$port/metrics" | grep -q '^anser_sstables{shard="0"} [1-9]' && break
        sleep 0.1
    done
done

# What only the log holds.
rows 61 80 second
for i in {6..10}; do "$anser" del --consistency all "row-$i" > /dev/null; done
put list 'in the log' --context none
context cart > cluster/cart.context

# One node ends as in a power cut and misses the newest writes; the others stop in good order.
kill -9 "$(cat cluster/n3/pid)"
"$anser" put newest 'on two nodes' --timeout 30s
kill "$dev"
wait "$dev"
for node in n1 n2 n3; do "$anser" store check "cluster/$node/data"; done
rm cluster/n?/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
