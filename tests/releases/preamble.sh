# shellcheck shell=bash
# Sourced by every save_*.sh. Reads the arguments ANSER and RELEASE, and enters a temporary directory.
#
# The scripts also run the binaries of old releases, so this file uses only options that every release has.
anser=$(realpath "$1")
releases=$(realpath "$(dirname "$0")")
release=$releases/$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work" || exit

# prepare_archive FILE sets `saved` to the path of that file in the release's directory, and creates the directory.
prepare_archive() {
    saved=$release/$1
    mkdir -p "$(dirname "$saved")"
}

# start_cluster OPTION... runs `anser dev` in ./cluster until the script exits, and sets `dev` to its process ID.
start_cluster() {
    export ANSER_PROFILE=$work/cluster/client.toml
    "$anser" dev --dir cluster "$@" --no-restart > ready 2> log &
    dev=$!
    trap 'kill "$dev" 2> /dev/null || true; wait; rm -rf "$work"' EXIT
}

# Waits up to a minute for that cluster. A timeout is not an error.
await_ready() {
    for _ in {1..600}; do grep -qx ready ready && break; sleep 0.1; done
}

# Stops a cluster whose only node was killed, checks its data, and writes the archive `saved`.
save_killed_node() {
    kill "$dev" 2> /dev/null || true
    wait "$dev" || true
    "$anser" store check cluster/n1/data
    rm -f cluster/n1/{log,pid}
    tar -C cluster --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n > "$saved"
    ls -l "$saved"
}
