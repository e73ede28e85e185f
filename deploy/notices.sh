#!/usr/bin/env bash
# Prints the licence notices of the crates from which the binary is built. Their licences require them in a package.
# Build dependencies are included, since one of them supplies the source of Lua.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/.."

host=$(rustc -vV | sed -n 's/^host: //p')
manifests=$(cargo metadata --quiet --locked --format-version 1 --filter-platform "$host" |
    grep -o '"manifest_path":"[^"]*"' | cut -d '"' -f 4)

cargo tree --quiet --locked --package anser --edges normal,build,no-proc-macro --prefix none --format '{p} {l}' |
    sed -e '/^anser[ -]/d' -e 's/ (\*)$//' | sort -u |
    while read -r crate version licence; do
        manifest=$(grep -F -m 1 -e "/$crate-${version#v}/Cargo.toml" -e "/vendor/$crate/Cargo.toml" <<< "$manifests") || {
            echo "notices.sh: the source of $crate $version was not found" >&2
            exit 1
        }
        directory=$(dirname "$manifest")
        printf '\n===== %s %s: %s\n\n' "$crate" "$version" "$licence"
        find "$directory" -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \) -print0 |
            sort -z | xargs -0 -r cat
        # Lua's notice is the last comment of its header.
        if [ "$crate" = lua-src ]; then sed -n '/^\* Copyright/,/\*\/$/p' "$directory"/lua-5.1*/lua.h; fi
    done
