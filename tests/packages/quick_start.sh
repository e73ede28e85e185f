#!/usr/bin/env bash
# Follows the quick start of the deployment guide, after lifecycle.sh. It runs only in the container of debian.sh.
# shellcheck source=tests/packages/checks.sh
source /tests/checks.sh
prints systemd-nspawn systemd-detect-virt --container
cd "$(mktemp -d)"

# The package is installed already.
mkdir bin
ln -s /bin/true bin/apt
ln -s /bin/true bin/scp
PATH=$PWD/bin:$PATH

# 10.0.0.1 is this machine, with the package's unit. The other nodes get its options, and an address and directory of their own.
ssh() {
    local host=${1#root@} options
    if [ "$host" = 10.0.0.1 ]; then
        sh -c "$2"
        return
    fi
    options=$(sed 's/^NODE_OPTIONS=//' /etc/default/anser)
    # shellcheck disable=SC2086
    systemd-run --quiet --unit "node-$host" --service-type notify --setenv "ANSER_LISTEN_HTTP=$host:7401" \
        anser node $options --listen "$host:7400" --dir "$PWD/$host"
}

step "the quick start gives three nodes, the first of them under the package's unit"
systemctl stop anser peer2 peer3
rm -r /var/lib/anser/data
for i in 4 10; do ip address add "10.0.0.$i/32" dev lo; done
# tests/clients/quick_start.py runs the section with the Python program.
awk '/^##/{ is_section = /Start the cluster|Add machines/ } /^ *```/{ is_code = /sh$/; next } is_section && is_code' \
    /usr/share/doc/anser/deploy/README.md > steps.sh
# shellcheck source=/dev/null
source steps.sh
trap 'kill $(jobs -p)' EXIT
mentions running systemctl show --value --property=StatusText anser
prints "anser 600" stat --format '%U %a' /var/lib/anser/tls/node.key
eventually anser put greeting hello --consistency all --profile certs/client.toml

step "a fourth node joins with one command, and the first one leaves"
start_node 10.0.0.4
eventually anser health --settled 10.0.0.4:7401
quietly anser leave --config /var/lib/anser/node.toml
systemctl stop anser
eventually anser get greeting --consistency all --profile certs/client.toml
