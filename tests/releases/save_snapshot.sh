#!/usr/bin/env bash
# Saves a backup with a snapshot: save_snapshot.sh ANSER RELEASE
set -euo pipefail
source "$(dirname "$0")/preamble.sh"
"$anser" dev --nodes 1 --port 27600 >log 2>&1 &
dev=$!
trap 'kill "$dev"; wait "$dev" || true; rm -rf "$work"' EXIT
timeout 60 sh -c 'until grep -qx ready log; do sleep 0.2; done'

"$anser" keyspace create bank --mode linearizable
"$anser" put bank/ada 100
"$anser" put greeting hello
"$anser" backup "$release/snapshot.anser" --snapshot
