#!/bin/sh
# Builds the image from an existing binary, without any base image: build.sh [BINARY [TAG]]
#
# The binary must run on this machine, whose C library, age and CA certificates are copied into the image.
set -eu

here=$(dirname "$0")
binary=${1:-$here/../../target/shipped/anser}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

"$here/files.sh" "$binary" "$work/build/anser"
"$here/backup_tools.sh" "$work/build/anser"
"$here/licences.sh" "$work/build/anser"
install -D -m 0644 "$here/node.toml" "$work/build/anser/etc/anser/node.toml"
mkdir "$work/build/data"

# The Dockerfile's last stage, after one that has the same files as its first.
{
    printf 'FROM scratch AS build\nCOPY build/ /\n'
    sed "1,/^# What follows is build.sh's/d" "$here/Dockerfile"
} > "$work/Dockerfile"
docker build --quiet --tag "${2:-anser}" "$work"
