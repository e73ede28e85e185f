#!/usr/bin/env bash
# save_transactions.sh ANSER RELEASE: has a release's binary write data directories with unfinished transactions.
#
# Creates transactions.tar.gz in this directory's RELEASE, which transactions.rs checks. No command can stop a
# transaction halfway, so transactions/save.rs sends the single steps. Run it in the release's source tree.
set -eu
source "$(dirname "$0")/preamble.sh"
prepare_archive transactions.tar.gz

cd "$releases"
ANSER_SAVE_BINARY=$anser ANSER_SAVE_TO=$work/cluster \
    cargo test-all --test releases -- --ignored --exact transactions::save::unfinished_transactions

for node in "$work"/cluster/n?; do
    "$anser" store check "$node/data"
    rm -f "$node"/{log,pid}
done
tar -C "$work/cluster" --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
ls -l "$saved"
