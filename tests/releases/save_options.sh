#!/usr/bin/env bash
# save_options.sh ANSER RELEASE: has a release's binary write a ring record with keyspace options.
#
# Creates options.tar.gz in this directory's RELEASE, which options.rs checks. Listens on 127.0.0.1, on ports
# PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive options.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
start_cluster --nodes 1 --port "${PORT:-17400}"
await_ready

"$anser" keyspace create sessions --set-order timestamp
"$anser" put sessions/alice token

kill "$dev"
wait "$dev" || true
"$anser" store check cluster/n1/data
rm -f cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
