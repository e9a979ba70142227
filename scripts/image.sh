#!/usr/bin/env bash
# Builds a container image and runs it as docs/install.md describes, without Docker or a registry.
#
#     scripts/image.sh DOCKERFILE [NAME=VALUE]...
#
# NAME=VALUE are build arguments. With EXCLUDE, only the commands that need no model are run.
set -euo pipefail
if [[ $EUID != 0 ]]; then
    exec sudo --preserve-env "$0" "$@"
fi
dockerfile=$1
build_arguments=("${@:2}")

scripts/debian.sh buildah debootstrap ffmpeg
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT
export BUILDAH_ISOLATION=chroot

buildah() {
    command buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs "$@"
}

# Debian with conda-forge's Python stands in for python:3.14-slim. It trusts the same certificates as this machine.
container=$(buildah from scratch)
root=$(buildah mount "$container")
debootstrap --variant=minbase bookworm "$root" >/dev/null
micromamba create --yes --quiet --no-pyc --channel conda-forge --prefix "$root/opt/python" --relocate-prefix /opt/python \
    python=3.14
rm -r "$root/var/cache/apt"
certificates=/etc/ssl/certs/ca-certificates.crt
install -D --mode 644 "$certificates" "$root$certificates"
buildah config --env SSL_CERT_FILE=$certificates --env PIP_CERT=$certificates \
    --env PATH=/opt/python/bin:/usr/sbin:/usr/bin "$container"
buildah commit --quiet --rm "$container" base

# buildah walks even the ignored folders of its context, and fails if an environment is being installed into one.
mkdir "$work/context"
sed -n 's/^!//p' .dockerignore | xargs cp --recursive --target-directory "$work/context" .dockerignore "$dockerfile"
buildah build --file "$dockerfile" --tag video_features --build-arg BASE_IMAGE=localhost/base \
    "${build_arguments[@]/#/--build-arg=}" "$work/context"

# As with `docker run --user`, the user has no entry in /etc/passwd and no home folder.
user=4321:4321
mkdir "$work/videos" "$work/features" "$work/cache"
ffmpeg -v error -f lavfi -i testsrc2=duration=2:rate=5 "$work/videos/video.mp4"
chown -R $user "$work/videos" "$work/features" "$work/cache"
container=$(buildah from localhost/video_features)
entrypoint=$(buildah inspect --format '{{index .OCIv1.Config.Entrypoint 0}}' "$container")

# `run ro ARGUMENTS` mounts the videos read-only, and `run rw ARGUMENTS` writable.
run() {
    echo "\$ $entrypoint ${*:2}"
    local hub_variables=("${!HF_HUB_@}")
    buildah run --user $user --volume "$work/videos:/data:$1" --volume "$work/features:/features" \
        --volume "$work/cache:/cache" "${hub_variables[@]/#/--env=}" "$container" -- "$entrypoint" "${@:2}"
}

run ro --version
run ro models
if [[ " ${build_arguments[*]}" == *" EXCLUDE="* ]]; then
    exit 0
fi

model=(timm --model resnet18.a1_in1k)
run rw extract "${model[@]}" video.mp4
run ro extract "${model[@]}" . -o /features
run ro doctor "${model[@]}"
for folder in videos/output features; do
    test "$(find "$work/$folder" -name video_timm.npy -printf '%U:%G')" == $user
done
test -d "$work/cache/huggingface/hub/models--timm--resnet18.a1_in1k"
echo "$dockerfile works"
