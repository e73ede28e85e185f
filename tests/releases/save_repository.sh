#!/usr/bin/env bash
# save_repository.sh ANSER RELEASE: has a release's binary write a backup repository with two points of each kind.
#
# Creates repository.tar.gz in this directory's RELEASE, which repository.rs restores. Listens on 127.0.0.1, on
# ports PORT (default 17400) and PORT + 1.
set -euo pipefail
source "$(dirname "$0")/preamble.sh"
prepare_archive repository.tar.gz

start_cluster --nodes 1 --port "${PORT:-17400}"
await_ready
export ANSER_PROFILE=$work/cluster/operator.toml

"$anser" keyspace alter default --feed 1h
"$anser" keyspace create bank --mode linearizable --feed 1h
"$anser" keyspace create events --grouped --feed 1h
"$anser" access grant reports bank read
# From 0.7.0 on, these are copied.
"$anser" keyspace create invoices
"$anser" keyspace create ledger --mode linearizable
keyspaces=(default bank events invoices ledger)

for keyspace in "${keyspaces[@]}"; do
    for key in kept changed deleted; do "$anser" put "$keyspace/{a}$key" first; done
    "$anser" set add "$keyspace/{b}set" first
done
"$anser" backup --repository repository
date --utc +%Y-%m-%dT%H:%M:%S.%3NZ > between

for keyspace in "${keyspaces[@]}"; do
    "$anser" put "$keyspace/{a}changed" second
    "$anser" del "$keyspace/{a}deleted"
    "$anser" set add "$keyspace/{b}set" second
done
"$anser" backup --repository repository
"$anser" backup --repository repository --verify

tar --sort=name --owner=0 --group=0 -cf - between repository | gzip -9n > "$saved"
ls -l "$saved"
