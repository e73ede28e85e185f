#!/usr/bin/env bash
# save_acceptance.sh ANSER RELEASE: has a release's binary write data directories whose rebuilds follow an accepted loss.
#
# Creates acceptance.tar.gz in this directory's RELEASE, which acceptance.rs checks. That test fails if the rebuilds
# have ended before the nodes were killed; run the script again then. Listens on 127.0.0.1, on ports PORT (default
# 17400) to PORT + 5.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive acceptance.tar.gz

export ANSER_STORAGE_COMMIT_LOG=files # It leaves no obsolete bytes, which keeps the archive small.

# Repeats a command for up to two minutes, until it succeeds.
await() {
    for _ in {1..240}; do "$@" && return; sleep 0.5; done
    echo "timed out: $*" >&2
    exit 1
}
has_new_format() { grep -Eq '^format (1[3-9]|[2-9][0-9])$' "cluster/n$1/data/identity"; }
lists_loss() { "$anser" cluster accept-loss 2>&1 | grep -q 'accept-loss --yes$'; }

start_cluster --port "${PORT:-17400}"
await grep -qsx ready ready
for node in 1 2 3; do await has_new_format "$node"; done
"$anser" put --consistency all --timeout 30s survivor 'on the first node' > /dev/null
kill "$dev"
wait "$dev"

rm -r cluster/n[23]/data
pids=()
trap 'kill -9 "${pids[@]}" 2> /dev/null || true; wait; rm -rf "$work"' EXIT
for node in 1 2 3; do
    "$anser" node --config "cluster/n$node/node.toml" 2>> "n$node.log" &
    pids+=($!)
done
for node in 2 3; do await has_new_format "$node"; done
await lists_loss
# The list is complete only once both nodes have reported their losses.
sleep 5
"$anser" cluster accept-loss --yes --profile cluster/operator.toml > /dev/null
kill -9 "${pids[@]}"
wait

rm -f cluster/n?/{log,pid}
tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
