#!/usr/bin/env bash
# Stands in for apt, scp, ssh and systemctl in quick_start.py, under their names. A remote machine is a directory named after
# its loopback address, and the package is the binary itself.
set -euo pipefail

STARTS_WITHIN_S=60

case ${0##*/} in
  apt) # install -y PACKAGE ...
    mkdir -p etc/anser etc/default
    ln -sf "$(realpath -e "$3")" "${0%/*}/anser"
    ;;
  scp) # FILE root@HOST:NAME
    target=${2#root@}
    mkdir -p "${target%:*}"
    ln -s "$(realpath -e "$1")" "${target/://}"
    ;;
  ssh) # root@HOST COMMAND
    export MACHINE=${1#root@}
    cd "$MACHINE"
    command=${2// \/etc\// etc/}
    sh -c "${command// -g anser/}"
    ;;
  systemctl) # enable --now anser
    read -ra options < <(sed 's/^NODE_OPTIONS=//' etc/default/anser)
    anser node "${options[@]}" --dir state --listen "$MACHINE:7400" < /dev/null > node.log 2>&1 &
    curl --fail --silent --noproxy '*' --retry "$STARTS_WITHIN_S" --retry-delay 1 --retry-all-errors \
      --output /dev/null "http://$MACHINE:7401/live"
    ;;
esac
