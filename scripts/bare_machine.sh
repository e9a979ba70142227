#!/usr/bin/env bash
# Runs a command as on a new user's machine: with an empty home folder, and with only the basic programs on the PATH.
#     scripts/bare_machine.sh make test
set -euo pipefail

# Programs are listed rather than hidden, so that a test cannot come to depend on one that nobody has thought of.
BASIC_PROGRAMS=(bash cat chmod cp dirname env head kill ln ls make mkdir mktemp mv rm sh sleep touch tr true uname)

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/bin" "$scratch/home"
for name in "${BASIC_PROGRAMS[@]}"; do
    if path=$(type -P "$name"); then
        ln -s "$path" "$scratch/bin"
    fi
done
# The python3 on the PATH may be a script, such as pyenv's, that needs other programs.
ln -s "$(python3 -c 'import sys; print(sys.executable)')" "$scratch/bin/python3"

env -u XDG_CACHE_HOME -u XDG_CONFIG_HOME -u TORCH_HOME -u HF_HOME -u HF_HUB_CACHE -u HUGGINGFACE_HUB_CACHE \
    HOME="$scratch/home" PATH="$scratch/bin" "$@"
