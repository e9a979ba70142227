#!/bin/bash
# Run the same command as many single-GPU jobs. They divide the videos through claims in the output folder:
#   sbatch docs/cluster/slurm-array.sbatch clip --from-list videos.txt -o /shared/features
# Tasks may start late, be canceled or be requeued. If videos are left at the end, submit the same command again.
# All nodes must see the environment of this script (`.venv` here), the videos and the outputs.
#SBATCH --job-name=video-features
#SBATCH --array=1-16
#SBATCH --cpus-per-task=8
#SBATCH --mem=32G
#SBATCH --gpus-per-node=1
#SBATCH --time=24:00:00
#SBATCH --requeue
#SBATCH --open-mode=append
#SBATCH --output=video-features-%A_%a.log
#SBATCH --signal=B:TERM@120
set -eu
source .venv/bin/activate
# Object storage has no claims. There, submit with `SHARDED=1 sbatch …`, which gives each task a fixed share of the
# videos, whatever the size of the array. The list must not change until all tasks are done.
if [ "${SHARDED:-0}" = 1 ]; then
    if [ $((SLURM_ARRAY_TASK_MAX - SLURM_ARRAY_TASK_MIN + 1)) -ne "$SLURM_ARRAY_TASK_COUNT" ]; then
        echo "SHARDED=1 needs an array without gaps, such as --array=1-4" >&2
        exit 2
    fi
    set -- "$@" --shard "$((SLURM_ARRAY_TASK_ID - SLURM_ARRAY_TASK_MIN + 1))/$SLURM_ARRAY_TASK_COUNT"
fi
# With `exec`, the command itself gets Slurm's SIGTERM. It then releases its videos and leaves no partial files.
# `--device cuda` fails the task if its GPU is unusable. Without it, the run would continue on the CPU.
exec video-features extract "$@" --device cuda
