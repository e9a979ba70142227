#!/usr/bin/env bash
# Runs a command in a network namespace whose only interface is loopback.
set -euo pipefail

scripts/debian.sh iproute2
unshare=(unshare --net)
if [[ $EUID != 0 ]]; then
    unshare+=(--map-root-user)
fi
exec "${unshare[@]}" sh -c 'ip link set lo up && exec "$@"' sh "$@"
