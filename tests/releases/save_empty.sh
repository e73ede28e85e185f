#!/usr/bin/env bash
# save_empty.sh ANSER RELEASE: has a release's binary write the data directory of a node that has entered no cluster.
#
# Creates empty.tar.gz in this directory's RELEASE, which empty.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive empty.tar.gz

# Only the configuration and the certificates of this cluster are kept.
start_cluster --nodes 1 --port "${PORT:-17400}"
await_ready
kill "$dev"
wait "$dev"
rm -rf cluster/n1/{data,log,pid}

"$anser" node --config cluster/n1/node.toml 2> log &
dev=$!
for _ in {1..600}; do grep -q 'node started' log && break; sleep 0.1; done
kill "$dev"
wait "$dev"
grep -x 'format 11-empty' cluster/n1/data/identity
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
