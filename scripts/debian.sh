#!/usr/bin/env bash
# Installs those of the given Debian packages that are missing.
set -euo pipefail

missing=()
for package in "$@"; do
    if ! dpkg-query --show --showformat='${Status}' "$package" 2>/dev/null | grep --quiet 'ok installed'; then
        missing+=("$package")
    fi
done
if [[ ${#missing[@]} == 0 ]]; then
    exit 0
fi

echo "Installing ${missing[*]}"
# Parallel make targets take turns: apt-get fails if another one is running.
apt=(flock /var/lib/apt env DEBIAN_FRONTEND=noninteractive apt-get --yes --quiet=2)
if [[ $EUID != 0 ]]; then
    apt=(sudo "${apt[@]}")
fi
"${apt[@]}" update
"${apt[@]}" install --no-install-recommends "${missing[@]}" >/dev/null
