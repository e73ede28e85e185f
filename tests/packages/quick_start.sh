#!/usr/bin/env bash
# Follows "First production cluster" under systemd, after lifecycle.sh. It runs only in the container of debian.sh.
# shellcheck source=tests/packages/checks.sh
source /tests/checks.sh
prints systemd-nspawn systemd-detect-virt --container
cd "$(mktemp -d)"

# The package is installed already.
mkdir bin
ln -s /bin/true bin/apt
ln -s /bin/true bin/scp
PATH=$PWD/bin:$PATH

# Runs the commands below a heading, up to the next one. tests/clients/quick_start.py also runs the other sections.
follow() {
    awk -v heading="$1" '/^##/{ is_section = index($0, heading) } /^ *```/{ is_code = /sh$/; next } is_section && is_code' \
        /usr/share/doc/anser/deploy/README.md > steps.sh
    [ -s steps.sh ] || fail "the page has no commands below '$1'"
    # shellcheck source=/dev/null
    source steps.sh
}

# 10.0.0.1 is this machine, with the package's unit. The other nodes get its options, and an address and directory of their own.
ssh() {
    local host=${1#root@} options
    if [ "$host" = 10.0.0.1 ]; then
        sh -c "$2"
        return
    fi
    options=$(sed -n 's/^NODE_OPTIONS=//p' /etc/default/anser)
    # shellcheck disable=SC2086
    systemd-run --quiet --unit "node-$host" --service-type notify --setenv "ANSER_LISTEN_HTTP=$host:7401" \
        anser node $options --listen "$host:7400" --dir "$PWD/$host"
}

step "the quick start gives three nodes, the first of them under the package's unit"
systemctl stop anser peer2 peer3
rm -r /var/lib/anser/data /var/lib/anser-backup/shop
for i in 4 10; do ip address add "10.0.0.$i/32" dev lo; done
follow "Start the cluster"
mentions running systemctl show --value --property=StatusText anser
prints "anser 600" stat --format '%U %a' /var/lib/anser/tls/node.key
eventually anser put greeting hello --consistency all --profile certs/client.toml

step "the issuer and the backup run under their units"
follow "Run the issuer as a service"
follow "Start a backup" > backup.txt
mentions hello cat backup.txt
prints active systemctl is-active anser-backup

step "a renewal by root leaves the operator's profile readable for the backup"
quietly anser certs cluster --cluster shop --dir certs --address 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400 --issuer 10.0.0.10:7390
quietly runuser -u anser -- anser cluster status

step "a fourth node joins with a new token, and the first one leaves"
quietly anser certs token create --ca certs --issuer 10.0.0.10:7390 --out certs/token
quietly anser cluster auto-join --dc dc1 --names 'auto-*' --max-nodes 12
start_node 10.0.0.4
eventually anser health --settled 10.0.0.4:7401
quietly anser leave --config /var/lib/anser/node.toml
systemctl stop anser
eventually anser get greeting --consistency all --profile certs/client.toml
