#!/usr/bin/env bash
# save_policy.sh ANSER RELEASE: has a release's binary write a ring record with a join policy.
#
# Creates policy.tar.gz in this directory's RELEASE, which policy.rs checks. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -eu
anser=$(realpath "$1")
saved=$(realpath "$(dirname "$0")")/$2/policy.tar.gz
mkdir -p "$(dirname "$saved")"
work=$(mktemp -d)
cd "$work"

export ANSER_PROFILE=$work/cluster/client.toml
export ANSER_LIMITS_MEMORY=128MiB
"$anser" dev --dir cluster --nodes 1 --port "${PORT:-17400}" --no-restart > ready 2> log &
dev=$!
trap 'kill "$dev" 2> /dev/null || true; wait; rm -rf "$work"' EXIT
for _ in {1..600}; do grep -qx ready ready && break; sleep 0.1; done

"$anser" cluster auto-join --dc dc1 --names 'auto-*' --max-nodes 12

kill "$dev"
wait "$dev"
rm cluster/n1/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
