# A RayJob for the KubeRay operator 1.5.1 or newer, and Ray 2.57 or newer. It creates a cluster for one command, scales it
# up to `maxReplicas` workers while videos wait, and deletes the cluster at the end.
#   kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
#   kubectl create -f docs/cluster/kuberay.yaml
# Build the image yourself: a Ray image with the same Python and Ray, plus `pip install ".[ray,remote]"` in a clone.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  generateName: video-features-
spec:
  # The job succeeds if the run reaches its summary, even if some videos failed: a new cluster would not change that.
  # The exit status cannot decide this, because it is also 1 for a missing list or a run that stopped early.
  # Without `sh -c '…'`, the part from `|` on would run in the pod that submits the job.
  entrypoint: >-
    sh -c 'video-features extract clip "s3://bucket/videos/*.mp4" --fps 1 -o s3://bucket/features
    --engine ray --address auto --workers 80 --gpus-per-worker 1 --cpus-per-worker 7 --log-json 2>&1
    | tee "${TMPDIR:-/tmp}/run.jsonl"; grep -q "^{.event.: .summary" "${TMPDIR:-/tmp}/run.jsonl"'
  shutdownAfterJobFinishes: true
  rayClusterSpec:
    rayVersion: "2.61.0"  # that of the image
    authOptions: {mode: token}  # the operator makes the token, and gives it to all pods
    enableInTreeAutoscaling: true
    autoscalerOptions:
      idleTimeoutSeconds: 120
    headGroupSpec:
      rayStartParams:
        num-cpus: "0"  # no worker on the head node, where the first process runs
      template:
        spec:
          containers:
            - name: ray-head
              image: &image registry.example/video-features:0.18.0
              resources: {requests: {cpu: "4", memory: 16Gi}, limits: {cpu: "4", memory: 16Gi}}
              envFrom: [{secretRef: {name: s3}}]
    workerGroupSpecs:
      - groupName: gpu
        replicas: 1
        minReplicas: 0
        maxReplicas: 80
        rayStartParams: {}
        template:
          spec:
            containers:
              - name: ray-worker
                image: *image
                resources: {requests: {cpu: "7", memory: 28Gi, nvidia.com/gpu: 1}, limits: {cpu: "7", memory: 28Gi, nvidia.com/gpu: 1}}
                envFrom: [{secretRef: {name: s3}}]
