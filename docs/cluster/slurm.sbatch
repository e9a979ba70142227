#!/bin/bash
# Start a Ray cluster on the nodes of one Slurm job, and run one command on it:
#   sbatch docs/cluster/slurm.sbatch clip --from-list videos.txt -o /shared/features
# All nodes must see the environment of this script (`.venv` here), the videos and the outputs.
#SBATCH --job-name=video-features
#SBATCH --nodes=4
#SBATCH --ntasks-per-node=1
#SBATCH --cpus-per-task=32
#SBATCH --mem=128G
#SBATCH --gpus-per-task=4
#SBATCH --time=24:00:00
#SBATCH --signal=B:TERM@120
set -eu
source .venv/bin/activate
# Newer versions of Ray require a token, which must be the same on all machines. RAY_AUTH_TOKEN would override the file.
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN= RAY_AUTH_TOKEN_PATH=$PWD/.venv/ray-token
if [ ! -e "$RAY_AUTH_TOKEN_PATH" ]; then
    new=$(mktemp "$RAY_AUTH_TOKEN_PATH-XXXXXX")
    python -c 'import secrets; print(secrets.token_hex())' > "$new"
    ln "$new" "$RAY_AUTH_TOKEN_PATH" || true  # another job created it first
    rm "$new"
fi

nodes=($(scontrol show hostnames "$SLURM_JOB_NODELIST"))
head=${nodes[0]}
# The address at which the other nodes reach the head. Set HEAD_IP if this is not the head's first address.
ip=${HEAD_IP:-$(srun --nodes=1 --ntasks=1 -w "$head" hostname --all-ip-addresses | awk '{print $1}')}
# Jobs may share a node, so the port follows the job ID. The range is below that of Ray's workers.
port=$((6380 + SLURM_JOB_ID % 1800))
address=$ip:$port
# Slurm gives the GPUs as a number, or as a type and a number: 4 or a100:4.
gpus=${SLURM_GPUS_PER_TASK:-0}
export SRUN_CPUS_PER_TASK=$SLURM_CPUS_PER_TASK  # since 22.05, srun does not inherit this from sbatch
here=(--num-cpus "$SLURM_CPUS_PER_TASK" --num-gpus "${gpus##*:}" --block)

# One Ray per node. --block keeps each step and its processes alive until the job ends.
srun --nodes=1 --ntasks=1 -w "$head" ray start --head --node-ip-address "$ip" --port="$port" "${here[@]}" &
head_step=$!
deadline=$((SECONDS + 300))
until ray health-check --address "$address" 2>/dev/null; do
    if ! kill -0 $head_step 2>/dev/null || [ $SECONDS -gt $deadline ]; then
        echo "Ray's head did not start at $address" >&2
        exit 1
    fi
    sleep 2
done
for node in "${nodes[@]:1}"; do
    srun --nodes=1 --ntasks=1 -w "$node" ray start --address "$address" "${here[@]}" &
done

# Slurm sends SIGTERM two minutes before the time limit. The run then abandons its current videos and leaves no partial
# files. Submit the same command as another job to continue.
video-features extract "$@" --engine ray --address "$address" --log-json 2>> "video-features-$SLURM_JOB_ID.jsonl" &
run=$!
trap 'kill -TERM $run' TERM
status=0
wait $run || status=$?
if kill -0 $run 2>/dev/null; then status=0; wait $run || status=$?; fi  # the signal interrupted the first wait
exit $status
