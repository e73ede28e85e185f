# shellcheck shell=bash
# Assertions for the package tests. Any failed command ends a test, and is reported with its line.
set -Eeuo pipefail
trap 'echo "FAILED at ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR
trap 'exit 1' HUP INT TERM

readonly WAIT_SECONDS_MAX=90

step() { echo "--- $1"; }

fail() {
    echo "FAILED at ${BASH_SOURCE[2]}:${BASH_LINENO[1]}: $1" >&2
    exit 1
}

# prints TEXT COMMAND...: the command's output is TEXT, whatever its exit status.
prints() {
    local output
    output=$("${@:2}" || true)
    [ "$output" = "$1" ] || fail "${*:2} printed '$output' instead of '$1'"
}

# mentions TEXT COMMAND...: the command succeeds, and its output contains TEXT.
mentions() {
    local output
    output=$("${@:2}" 2>&1) || fail "${*:2} failed: $output"
    [[ $output == *"$1"* ]] || fail "${*:2} did not mention '$1': $output"
}

# Shows a command's output only if it fails.
quietly() { mentions "" "$@"; }

# Repeats a command until it succeeds.
eventually() {
    local deadline=$((SECONDS + WAIT_SECONDS_MAX))
    until "$@" > /dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$* did not succeed in time: $("$@" 2>&1 || true)"
        sleep 1
    done
}
