#!/usr/bin/env bash
# Saves a full backup and two incremental ones: save_chain.sh ANSER RELEASE
set -euo pipefail
source "$(dirname "$0")/preamble.sh"
"$anser" dev --nodes 1 --port 27600 >log 2>&1 &
dev=$!
trap 'kill "$dev"; wait "$dev" || true; rm -rf "$work"' EXIT
timeout 60 sh -c 'until grep -qx ready log; do sleep 0.2; done'

for key in kept changed deleted; do
    "$anser" put "$key" first
done
"$anser" backup "$release/chain-1.anser"
"$anser" put changed second
"$anser" backup "$release/chain-2.anser" --base "$release/chain-1.anser"
"$anser" del deleted
"$anser" put added third
"$anser" backup "$release/chain-3.anser" --base "$release/chain-2.anser"
