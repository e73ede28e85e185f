#!/bin/sh
# Copies the licences of Anser and of its libraries into a directory that becomes the image: licences.sh DIRECTORY
set -eu
umask 022

repository=$(dirname "$0")/../..
doc=$1/usr/share/doc

install -D -m 0644 -t "$doc/anser" "$repository/LICENSE-APACHE" "$repository/LICENSE-MIT"
if command -v cargo > /dev/null; then
    "$repository/deploy/notices.sh" > "$doc/anser/third-party-notices"
else
    echo "licences.sh: without cargo, the image lacks the notices of the crates; do not distribute it" >&2
fi

install -D -m 0644 -t "$doc/age" "$repository/deploy/image/go-licence.txt"
# The packages from which files.sh and backup_tools.sh copy. Debian and Ubuntu keep their notices here.
for package in libc6 libgcc-s1 age ca-certificates; do
    copyright=/usr/share/doc/$package/copyright
    if [ -f "$copyright" ]; then
        install -D -m 0644 "$copyright" "$doc/$package/copyright"
    else
        echo "licences.sh: the image lacks the notice of $package; do not distribute it" >&2
    fi
done
