#!/usr/bin/env bash
# Boots a clean Debian root with systemd and without a network, and runs lifecycle.sh in it: debian.sh PACKAGES SUITE
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/packages/checks.sh
source "$here/checks.sh"

packages=$1
suite=$2
work=$(mktemp -d)
container=

clean_up() {
    if [ -n "$container" ]; then
        kill "$container" || true
        wait "$container" || true
    fi
    rm -rf --one-file-system "$work"
}
trap clean_up EXIT

inside() {
    local init
    init=$(pgrep --parent "$container" --exact systemd) || return
    nsenter --target "$init" --mount --uts --ipc --net --pid --root --wd \
        env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "$@"
}

step "a clean root of Debian $suite boots"
quietly debootstrap --variant=minbase --include=age,ca-certificates,systemd,systemd-sysv,dbus,curl,iproute2,man-db,needrestart "$suite" "$work/root"
cp -r "$packages" "$work/root/packages"
cp -r "$here" "$work/root/tests"
chmod -R a+rX "$work/root/packages"

options=(--quiet --boot --private-network --register=no --link-journal=no --machine "anser-packages-$$")
[ -d /run/systemd/system ] || options+=(--keep-unit)
systemd-nspawn "${options[@]}" --directory "$work/root" < /dev/null > /dev/null &
container=$!
eventually inside systemctl is-active multi-user.target

{ inside /tests/lifecycle.sh && inside /tests/quick_start.sh; } || {
    inside journalctl --no-pager --lines 30 --unit anser --unit anser-backup
    exit 1
}
