#!/usr/bin/env bash
# save_policy.sh ANSER RELEASE: has a release's binary write a ring record with a join policy.
#
# Creates policy.tar.gz in this directory's RELEASE, which policy.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive policy.tar.gz

export ANSER_LIMITS_MEMORY=128MiB
start_cluster --nodes 1 --port "${PORT:-17400}"
await_ready

"$anser" cluster auto-join --dc dc1 --names 'auto-*' --max-nodes 12

kill "$dev"
wait "$dev"
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
