# For CPUs. docs/install.md says how to build and run it.

# Any image with `python3` (3.14 or newer, with venv) and `useradd`.
ARG BASE_IMAGE=python:3.14-slim

FROM $BASE_IMAGE AS build

# One of the names of `uv pip install --torch-backend`; `cpu` is the small build without GPU libraries.
# If empty, PyTorch comes from the same index as the other packages.
ARG TORCH_BACKEND=cpu
# Packages to leave out, such as "torch torchvision" if the base image has them.
ARG EXCLUDE=""
ARG EXTRAS=openvino,remote

RUN python3 -m venv /opt/uv && /opt/uv/bin/pip install --no-cache-dir "uv>=0.13,<0.14"
WORKDIR /source
COPY LICENSE README.md hatch_build.py pyproject.toml ./
COPY src src
RUN python3 -m venv --without-pip --system-site-packages /opt/video_features \
    && printf '%s\n' $EXCLUDE > excluded.txt \
    && /opt/uv/bin/uv pip install --no-cache --python /opt/video_features --excludes excluded.txt \
        ${TORCH_BACKEND:+--torch-backend "$TORCH_BACKEND"} ".[$EXTRAS]"

FROM $BASE_IMAGE

COPY --from=build /opt/video_features /opt/video_features
# Weights and converted models. Every user may write there, as `docker run --user` chooses any.
RUN useradd --create-home --non-unique --uid 1000 features && mkdir /cache /data && chmod 1777 /cache /data
ENV PATH="/opt/video_features/bin:$PATH" \
    XDG_CACHE_HOME=/cache \
    PYTHONUNBUFFERED=1
USER 1000:1000
VOLUME /cache
WORKDIR /data
ENTRYPOINT ["video-features"]
CMD ["--help"]
