#!/bin/sh
# Copies age and the CA certificates, which backup repositories need, into a directory that becomes the image:
# backup_tools.sh DIRECTORY
set -eu
umask 022

if ! age=$(command -v age); then
    echo "backup_tools.sh: install the package age, which the image includes" >&2
    exit 1
fi
"$(dirname "$0")/files.sh" "$age" "$1"

mkdir -p "$1/etc/ssl/certs"
bundle=$1/etc/ssl/certs/ca-certificates.crt
# The system's bundle also has the build machine's private CAs, so it is only the fallback.
if [ -d /usr/share/ca-certificates/mozilla ]; then
    awk 1 /usr/share/ca-certificates/mozilla/*.crt > "$bundle"
    exit
fi
for system in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem; do
    if [ -s "$system" ]; then
        echo "backup_tools.sh: the image trusts every CA in $system" >&2
        cat "$system" > "$bundle"
        exit
    fi
done
echo "backup_tools.sh: install the package ca-certificates, which the image includes" >&2
exit 1
