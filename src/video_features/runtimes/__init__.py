"""Inference runtimes (PyTorch and OpenVINO), and the devices, threads and memory that they use."""

import sys

# Importing OpenVINO forks a process that sends telemetry. Making the telemetry package unimportable prevents that.
sys.modules.setdefault("openvino_telemetry", None)  # type: ignore[arg-type]
