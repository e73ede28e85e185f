#!/bin/sh
# Copies a program, and the shared libraries that it links, into a folder that becomes an image: files.sh PROGRAM FOLDER
set -eu

program=$1
folder=$2

install -D -m 0755 "$program" "$folder/bin/$(basename "$program")"
# Of a program that links none, ldd says so and fails.
ldd "$program" | grep -o '/[^ ]*' | while read -r library; do
    install -D -m 0755 "$library" "$folder$library"
done
# `anser load - --verify` and `anser restore --repository` buffer their input here.
install -d -m 1777 "$folder/tmp"
# Without it, the C library asks the name server for localhost.
mkdir -p "$folder/etc"
echo 'hosts: files dns' > "$folder/etc/nsswitch.conf"
