#!/usr/bin/env bash
# Runs the Compose file with an image that must hold the given binary: compose.sh IMAGE BINARY
# It pulls no image: Prometheus is this machine's, and Grafana does not run.
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/packages/checks.sh
source "$here/checks.sh"

binary=$2
export ANSER_IMAGE=$1
export COMPOSE_FILE=$here/../../deploy/compose/two_datacenters.yml
export COMPOSE_PROJECT_NAME=anser-packages-$$
export PROMETHEUS_IMAGE=anser-prometheus
# Docker chooses a free port.
export PROMETHEUS_PORT=0

compose() { if docker compose version > /dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi; }

scrapes_every_node() {
    compose exec -T prometheus promtool query instant http://127.0.0.1:9090 'sum(up{job="anser"})' | grep '=> 6 '
}

start() {
    quietly compose up --detach --no-build
    for node in n{1..6}; do eventually compose exec -T "$node" anser health; done
}

trap 'quietly compose down --volumes' EXIT

step "the Compose file starts six nodes, which run the binary"
quietly "$here/../../deploy/image/prometheus.sh"
start
docker cp "$(compose ps -q n1):/bin/anser" - | tar --extract --to-stdout | cmp - "$binary"
docker cp "$(compose ps -q n1):/usr/share/doc/anser" - | tar --extract --to-stdout | grep PUC-Rio > /dev/null
eventually compose exec -T n1 anser put greeting hello
eventually scrapes_every_node

step "the image has age and the CA certificates, with their licences"
recipient=$(age-keygen 2> /dev/null | age-keygen -y)
mentions "AGE ENCRYPTED FILE" compose exec -T n1 age --armor --recipient "$recipient" /etc/anser/node.toml
for file in /etc/ssl/certs/ca-certificates.crt /usr/share/doc/{age,ca-certificates}/copyright; do
    docker cp "$(compose ps -q n1):$file" - | tar --extract --to-stdout | grep -E 'BEGIN CERTIFICATE|Copyright' > /dev/null
done

step "new containers keep the data"
quietly compose down
start
eventually compose exec -T n6 anser get greeting
prints hello compose exec -T n6 anser get greeting
