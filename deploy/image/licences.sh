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

# The shared libraries that files.sh copies. Debian and Ubuntu keep their notices here.
for package in libc6 libgcc-s1; do
    copyright=/usr/share/doc/$package/copyright
    if [ -f "$copyright" ]; then install -D -m 0644 "$copyright" "$doc/$package/copyright"; fi
done
