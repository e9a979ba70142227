#!/bin/bash
# Start a Ray cluster on machines with SSH access, and run one command on it:
#   HOSTS="one two three" docs/cluster/ssh.sh clip --from-list videos.txt -o /shared/features
# All machines must see this folder with its `.venv`, the videos and the outputs, under the same paths.
set -eu
# The address at which the other machines reach this machine. Set HEAD_IP if this is not its first address.
ip=${HEAD_IP:-$(hostname --all-ip-addresses | awk '{print $1}')}
source .venv/bin/activate
# Newer versions of Ray require a token, which must be the same on all machines. RAY_AUTH_TOKEN would override the file.
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN= RAY_AUTH_TOKEN_PATH=$PWD/.venv/ray-token
if [ ! -e "$RAY_AUTH_TOKEN_PATH" ]; then
    new=$(mktemp "$RAY_AUTH_TOKEN_PATH-XXXXXX")
    python -c 'import secrets; print(secrets.token_hex())' > "$new"
    ln "$new" "$RAY_AUTH_TOKEN_PATH" || true  # another command created it first
    rm "$new"
fi
there="cd '$PWD' && source .venv/bin/activate &&
  export RAY_AUTH_MODE=token RAY_AUTH_TOKEN= RAY_AUTH_TOKEN_PATH='$RAY_AUTH_TOKEN_PATH'"
for name in HF_HOME TORCH_HOME; do
    if [ -n "${!name:-}" ]; then there+=" $name=$(printf %q "${!name}")"; fi
done
port=${RAY_PORT:-$((6380 + $$ % 1800))}  # not Ray's default, which another cluster may use
address=$ip:$port

# `ray stop` would stop all of your clusters. With --block, each `ray start` stops only its own processes when it ends.
ray start --head --node-ip-address "$ip" --port="$port" --disable-usage-stats --block &
head=$!
trap 'kill $head 2>/dev/null || true' EXIT
deadline=$((SECONDS + 300))
until ray health-check --address "$address" 2>/dev/null; do
    if ! kill -0 $head 2>/dev/null || [ $SECONDS -gt $deadline ]; then
        echo "Ray's head did not start at $address" >&2
        exit 1
    fi
    sleep 2
done
for host in $HOSTS; do
    # `cat` ends when the connection closes. This script holds the pipe open until it exits.
    exec {pipe}> >(ssh "$host" "$there && {
      ray start --address $address --disable-usage-stats --block < /dev/null & cat > /dev/null; kill \$!; wait; }")
done
video-features extract "$@" --engine ray --address "$address"
