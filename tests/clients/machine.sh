#!/usr/bin/env bash
# Stands in for apt, chown, scp, ssh and systemctl in quick_start.py, under their names. The working directory is the root of
# a machine. A remote machine is a directory named after its loopback address, and the package is the binary itself.
set -euo pipefail

STARTS_WITHIN_S=60
STOPS_WITHIN_S=30

# Exports the variables of a systemd environment file, whose values are not quoted.
load_environment() {
  local line
  while IFS= read -r line; do export "${line?}"; done < "$1"
}

# launch UNIT URL COMMAND...: starts a service, and waits until it answers at the URL.
launch() {
  "${@:3}" < /dev/null >> "$1.log" 2>&1 &
  echo $! > "$1.pid"
  curl --fail --silent --noproxy '*' --retry "$STARTS_WITHIN_S" --retry-delay 1 --retry-all-errors --output /dev/null "$2"
}

start() {
  local words
  case $1 in
    anser)
      load_environment etc/default/anser
      read -ra words <<< "$NODE_OPTIONS"
      launch "$1" "http://$MACHINE:7401/live" anser node "${words[@]}" --dir state --listen "$MACHINE:7400"
      ;;
    anser-issuer)
      read -ra words < <(sed -n 's/^ExecStart=//p' etc/systemd/system/anser-issuer.service)
      launch "$1" "http://$MACHINE:7391/metrics" "${words[@]}"
      ;;
    anser-backup)
      load_environment etc/default/anser-backup
      read -ra words <<< "$BACKUP_OPTIONS"
      mkdir -p var/lib/anser-backup
      launch "$1" "http://$MACHINE:7392/metrics" anser backup --follow "${words[@]}"
      ;;
    prometheus)
      launch "$1" "http://$MACHINE:9090/-/ready" prometheus --config.file etc/prometheus/prometheus.yml \
        --storage.tsdb.path var/lib/prometheus --web.listen-address "$MACHINE:9090"
      ;;
    *) false ;;
  esac
}

stop_node() {
  kill "$(< anser.pid)"
  local deadline=$((SECONDS + STOPS_WITHIN_S))
  while curl --silent --noproxy '*' --output /dev/null "http://$MACHINE:7401/live"; do
    [ "$SECONDS" -lt "$deadline" ]
    sleep 1
  done
}

case ${0##*/} in
  apt) # install -y PACKAGE ...
    case $3 in
      *.deb)
        mkdir -p etc/anser etc/default etc/systemd/system var/lib
        ln -sf "$(realpath -e "$3")" "${0%/*}/anser"
        ;;
      *) mkdir -p "etc/$3" ;;
    esac
    ;;
  chown) # All services run as the user of the test.
    ;;
  scp) # FILE root@HOST:NAME
    target=${2#root@}
    mkdir -p "${target%:*}"
    ln -s "$(realpath -e "$1")" "${target/://}"
    ;;
  ssh) # root@HOST COMMAND...
    export MACHINE=${1#root@}
    cd "$MACHINE"
    unset ANSER_PROFILE
    command=${*:2}
    command=${command// \/etc\// etc/}
    sh -c "${command// -g anser/}"
    ;;
  systemctl)
    case $* in
      "enable --now "*) start "$3" ;;
      "restart prometheus") start prometheus ;;
      "reload prometheus") kill -HUP "$(< prometheus.pid)" ;;
      "disable --now anser") stop_node ;;
      *) false ;;
    esac
    ;;
esac
