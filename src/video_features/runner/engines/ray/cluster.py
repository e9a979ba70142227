"""Connects to a Ray cluster, and sizes the workers for its nodes."""

import logging
import os
import signal
import threading
from collections.abc import Mapping, Sequence
from typing import Any

from ....errors import SettingsError, missing_extra_message, one_line_message
from ....messages import Hint, Message, Setting
from ....runtimes.memory_budget import DEFAULT_CPUS_PER_WORKER
from ....settings import RunSettings

log = logging.getLogger(__name__)

# Silence Ray's own output. The outcomes and the workers' forwarded log messages tell the user enough.
QUIET_INIT_OPTIONS: dict[str, Any] = {"logging_level": logging.WARNING, "log_to_driver": False}


def import_ray() -> Any:
    try:
        import ray
    except ImportError:
        raise SettingsError(missing_extra_message(Setting("engine", "ray"), "ray", library="ray")) from None
    return ray


def connect_to_cluster(ray: Any, address: str | None) -> bool:
    """Connect to a cluster, unless this process is already connected. Returns True if this call connected.

    Args:
        address: By default, a running cluster that Ray discovers, or else a temporary one on this machine.

    Raises:
        SettingsError: No cluster can be reached or started, or it rejects this machine's token.
    """
    if ray.is_initialized():
        return False
    sigterm_handler = signal.getsignal(signal.SIGTERM)
    try:
        if address is None and not _join_running_cluster(ray):
            address = "local"  # makes `ray.init` start a new cluster
        if address is not None:
            options = {"include_dashboard": False} if address == "local" else {}
            ray.init(address, **QUIET_INIT_OPTIONS, **options)
    except ray.exceptions.AuthenticationError as error:
        raise SettingsError(
            Message(
                "{address}: the token in {} is missing, or does not match the Ray cluster",
                _token_location(),
                address=address or "auto",
            ),
            hints=[
                "run `ray get-auth-token --generate` on the head node, and put the token that it prints there. "
                "RAY_AUTH_MODE must be the same on all machines"
            ],
        ) from error
    except (ConnectionError, ValueError, RuntimeError) as error:
        cause = one_line_message(error)
        if address == "local":
            raise SettingsError(
                Message("{address}: Ray cannot start a cluster here ({})", cause, address="local")
            ) from error
        raise SettingsError(
            Message("{address}: no Ray cluster can be reached ({})", cause, address=address),
            hints=[
                Hint(
                    "start one with `ray start --head`, or use {address} for this run only",
                    address="local",
                )
            ],
        ) from error
    finally:
        if threading.current_thread() is threading.main_thread():
            # Restore our SIGTERM handler: the handler that Ray installs exits immediately, leaving partial files.
            signal.signal(signal.SIGTERM, sigterm_handler)
    return True


def _join_running_cluster(ray: Any) -> bool:
    """Connect to a cluster that Ray discovers. Returns False if there is no cluster, or if it does not respond."""
    try:
        ray.init("auto", **QUIET_INIT_OPTIONS)
    # This is a kind of ConnectionError. But it shows that a cluster exists, so do not start another.
    except ray.exceptions.AuthenticationError:
        raise
    except ConnectionError as error:
        if error.__cause__ is not None:  # Ray found a cluster, but it does not respond
            log.warning("%s; starting one on this machine for this run", one_line_message(error))
        return False
    return True


def _token_location() -> str:
    """Return where Ray looks for its token on this machine."""
    if os.environ.get("RAY_AUTH_TOKEN"):
        return "RAY_AUTH_TOKEN"
    return os.environ.get("RAY_AUTH_TOKEN_PATH") or "~/.ray/auth_token"


def get_worker_resources(run: RunSettings, nodes: Sequence[Mapping[str, Any]]) -> tuple[float, float]:
    """Return the (CPUs, GPUs) to reserve for each worker."""
    gpu_nodes = [node["Resources"] for node in nodes if node["Resources"].get("GPU", 0)]
    gpus = run.gpus_per_worker
    if gpus is None:
        gpus = 1.0 if gpu_nodes and run.device != "cpu" else 0.0
    if run.cpus_per_worker is not None:
        return run.cpus_per_worker, gpus
    if gpus and gpu_nodes:  # a node's CPUs are shared among its GPUs
        cpus = min(node.get("CPU", 0) * gpus / node["GPU"] for node in gpu_nodes)
        whole_cpus = cpus // 1
        return max(1.0, whole_cpus), gpus
    max_node_cpus = max((node["Resources"].get("CPU", 0) for node in nodes), default=0)
    if not max_node_cpus:  # an autoscaling cluster may have no worker nodes yet
        return DEFAULT_CPUS_PER_WORKER, gpus
    return max(1.0, min(DEFAULT_CPUS_PER_WORKER, max_node_cpus)), gpus


def count_worker_slots(cpus: float, gpus: float, nodes: Sequence[Mapping[str, Any]]) -> int:
    """Return how many workers fit on the nodes, if each reserves `cpus` and `gpus`."""
    total = 0
    for node in nodes:
        slots = node["Resources"].get("CPU", 0) / cpus
        if gpus:
            slots = min(slots, node["Resources"].get("GPU", 0) / gpus)
        total += int(slots)
    return total
