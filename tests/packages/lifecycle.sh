#!/usr/bin/env bash
# Installs, upgrades and removes the packages. It changes the system, so it runs only in the container of debian.sh.
# shellcheck source=tests/packages/checks.sh
source /tests/checks.sh
prints systemd-nspawn systemd-detect-virt --container
cd /root

readonly ENABLED=/etc/systemd/system/multi-user.target.wants/anser.service

# Runs the first shell example below a heading of the deployment guide or the page on packages.
follow() {
    local commands
    commands=$(awk -v heading="$1" '
        /^#/ && index($0, heading) { found = 1 }
        copying && /^```/ { exit }
        copying { print }
        found && /^```sh/ { copying = 1 }' /root/guide.md)
    [ -n "$commands" ] || fail "the guide has no example below '$1'"
    quietly bash -e -c "$commands"
}

node_pid() { systemctl show --value --property=MainPID anser; }

node_binary() { readlink "/proc/$(node_pid)/exe"; }

# The read needs every replica, and so the node under test.
check_serves() {
    local get=(anser get greeting --consistency all --profile /root/clients/web.toml)
    eventually "${get[@]}"
    prints hello "${get[@]}"
}

data_and_keys() {
    find /etc/anser /var/lib/anser -printf '%p %u %g %m\n' -type f -exec sha256sum {} + | sort
}

step "the package installs, and starts nothing"
quietly apt-get install --yes /packages/first/*.deb
cat /usr/share/doc/anser/deploy/{README.md,docs/packages.md} > guide.md
prints "" dpkg --verify anser
prints disabled systemctl is-enabled anser
prints inactive systemctl is-active anser
prints "root:anser 750" stat --format '%U:%G %a' /etc/anser
prints "anser:anser 700" stat --format '%U:%G %a' /var/lib/anser
mentions keyspace man anser
mentions replicas man anser-keyspace-create
mentions _anser bash -c 'source /usr/share/bash-completion/completions/anser && complete -p anser'
test -s /usr/share/zsh/vendor-completions/_anser
test -s /usr/share/fish/vendor_completions.d/anser.fish
test -s /usr/share/doc/anser/examples/node.toml
mentions PUC-Rio zcat /usr/share/doc/anser/third-party-notices.gz

step "an unprivileged user runs the demo"
quietly env --chdir /usr/share/doc/anser runuser -u nobody -- anser demo

step "the deployment guide starts a cluster, with n1 under the package's unit"
for i in 1 2 3; do ip address add "10.0.0.$i/32" dev lo; done
follow "Create certificates and configuration"
(cd n1 && follow "Start the nodes")
for i in 2 3; do
    quietly systemd-run --unit "peer$i" --setenv "ANSER_NODE_DATA_DIR=/root/n$i/data" anser node --config "/root/n$i/node.toml"
    eventually anser health --live "10.0.0.$i:7401"
done
follow "Initialize the cluster"
eventually anser put greeting hello --consistency all --profile clients/web.toml
prints anser stat --format %U "/proc/$(node_pid)"

step "neither an upgrade nor needrestart restarts the node"
pid=$(node_pid)
mentions "was not restarted" env NEEDRESTART_MODE=l apt-get install --yes /packages/second/*.deb
mentions anser.service needrestart -l -r a
prints "$pid" node_pid
prints enabled systemctl is-enabled anser
mentions "(deleted)" node_binary
check_serves
systemctl restart anser
prints /usr/bin/anser node_binary
check_serves
export NEEDRESTART_SUSPEND=1

step "the backup unit writes an encrypted repository"
prints disabled systemctl is-enabled anser-backup
quietly anser keyspace alter default --feed 1h --profile clients/alice.toml
install -D -m 0640 -g anser -t /etc/anser/backup clients/{ca.pem,alice.*}
quietly age-keygen --output backup.key
repository=/var/lib/anser-backup/shop
cat > /etc/default/anser-backup <<END
ANSER_PROFILE=/etc/anser/backup/alice.toml
BACKUP_OPTIONS=--repository $repository --recipient $(age-keygen -y backup.key) --metrics-listen 127.0.0.1:7392
END
quietly systemctl enable --now anser-backup
eventually anser backup --repository "$repository" --list --max-age 5m
mentions anser_backup_point_timestamp_seconds curl --silent http://127.0.0.1:7392/metrics
quietly anser restore --repository "$repository" --identity backup.key --keyspace default --into copy --profile clients/alice.toml
prints hello anser get copy/greeting --profile clients/web.toml

step "removal stops the node, and a purge keeps its data and keys"
quietly apt-get remove --yes anser
prints inactive systemctl is-active anser
prints inactive systemctl is-active anser-backup
test ! -e /usr/bin/anser
test -d /var/lib/anser/data/store
cmp n1/n1.key /etc/anser/n1.key
kept=$(data_and_keys)
quietly apt-get purge --yes anser
prints "$kept" data_and_keys
test ! -L "$ENABLED"
test ! -L "${ENABLED%.service}-backup.service"
test -d "$repository"

step "the tarball installs, and resumes the node"
(cd /packages/first && follow "Tarball")
quietly systemctl enable --now anser
hash -r
prints /usr/local/bin/anser node_binary
mentions keyspace man anser
check_serves

step "installing and purging the package leaves a manual installation alone"
mv /usr/local/lib/systemd/system/anser.service /etc/systemd/system
quietly systemctl reenable anser
pid=$(node_pid)
mentions "takes precedence" apt-get install --yes /packages/second/*.deb
quietly apt-get purge --yes anser
prints "$pid" node_pid
test -e "$ENABLED"

step "the package takes over from a manual installation"
quietly apt-get install --yes /packages/second/*.deb
follow "Switch to the Debian package"
hash -r
systemctl restart anser
prints /usr/bin/anser node_binary
test -e "$ENABLED"
check_serves
