"""Settings of a run: devices and workers, inputs and outputs, limits and retries."""

import dataclasses
import re
from itertools import cycle, islice
from typing import Literal

from ..errors import SettingsError, short_repr
from ..messages import Hint, Message, Setting, join_messages
from ..storage.paths.locations import Location
from .column_map import COLUMN_MAP_HELP, ColumnMap
from .feature_settings import setting
from .parsing import ByteSize
from .validation import FPS_BOUNDS, Bounds, check_bounds, check_choices

# The longest timeout that all operating systems support is 49 days.
TIMEOUT_BOUNDS = Bounds(0.001, 30 * 24 * 3600, "30 days are enough for any video")
MEMORY_LIMIT_BOUNDS = Bounds(1_000_000, 10**15, "in bytes; less than a megabyte fits only tiny frames")
WORKER_COUNT_BOUNDS = Bounds(1, 1_000_000, "no cluster has more")
WORKER_RESOURCE_BOUNDS = Bounds(0.001, 10_000, "no machine has more")
MAX_DEVICES = 256  # each gets a process with its own copy of the models
RAY_SETTINGS = ("address", "cpus_per_worker", "gpus_per_worker")


@dataclasses.dataclass(frozen=True, kw_only=True)
class RunSettings:
    """Settings that all features of a run share, such as devices, inputs and outputs."""

    recipe: str | None = setting(
        None,
        "Apply the extraction settings and file layout of a benchmark, such as thumos14-i3d, or of a YAML file. "
        "Explicit settings take precedence. See `video-features recipes`.",
        metavar="NAME|FILE",
    )
    device: str | None = setting(
        None,
        "Device to run on: cpu, cuda:N, mps, or cuda for the first GPU with as many workers as fit.  [default: a GPU "
        "if available; the extract command uses all GPUs]",
        metavar="NAME",
    )
    devices: tuple[str, ...] | None = setting(
        None,
        "Comma-separated devices to run on in parallel, with one process each, such as cuda:0,cuda:1.",
        metavar="NAMES",
    )
    output_path: Location | None = setting(None, "Output folder or URL, such as s3://bucket/features.", metavar="DIR")
    on_extraction: str | None = setting(
        None,
        "Output format, such as numpy or parquet, or print to write no files. The prefix save_ is optional.",
        metavar="FORMAT",
    )
    layout: Literal["flat", "mirror"] = setting(
        "flat",
        Message(
            "Layout of the output folder. flat: outputs are named after the videos; only {recursive} adds subfolders. "
            "mirror: reproduce the folder structure below {input_root}."
        ),
    )
    input_root: Location | None = setting(
        None, Message("With {layout}: the folder or URL that contains all videos.", layout="mirror"), metavar="DIR"
    )
    show_pred: bool = setting(False, "Print the top-5 predictions for each time step, and save them as JSON lines.")
    overwrite: bool = setting(
        False,
        "Replace outputs that were computed with different settings or weights, or from a different video. Edited "
        "files are first renamed to NAME.edited.",
    )
    assume_unchanged: bool = setting(
        False,
        "Treat existing outputs as up to date if only the code or attributes of your own model have changed, if a "
        "release before 0.15.0 computed them, or if v-iashin/video_features computed them from re-encoded videos. "
        "Later runs remember this choice. Changed weights or settings still cause a conflict.",
    )
    verify: bool = setting(
        False,
        "Read existing outputs in full, and recompute those that fail their checksum or contain NaN or infinity.",
    )
    pattern: str | None = setting(
        None, "Select only matching files from a folder, archive or LeRobot dataset, such as '*.mp4'.", metavar="GLOB"
    )
    recursive: bool = setting(
        False, "Process all videos in a folder passed as PATH and its subfolders. Outputs mirror the folder structure."
    )
    prune: bool = setting(
        False,
        "After the run, remove all outputs of videos that no longer exist in the input folders or LeRobot dataset.",
    )
    batch_across_videos: bool = setting(True, "Fill batches with inputs from several videos.")
    source_fps: float | None = setting(
        None,
        "Frame rate of image folders, multi-page TIFFs, arrays, and raw streams that declare no rate, such as MJPEG. "
        "Other videos keep their own rate. Also converts frame numbers in input tables to seconds.",
        metavar="FPS",
        bounds=FPS_BOUNDS,
    )
    column_map: ColumnMap | None = setting(None, COLUMN_MAP_HELP, metavar="KEY=COLUMN,…")
    retry_failed: bool = setting(
        False, "Process only videos that failed in a previous run. Without PATH, retry all failed videos."
    )
    shard: str | None = setting(
        None,
        "Split the inputs into N equal shards and process only shard I, independently of other processes. Shards "
        "count from 1, so 1/4 is the first of four.",
        metavar="I/N",
    )
    isolate: bool = setting(False, "Decode in a subprocess, so that a decoder crash or hang fails only that video.")
    time_limit_seconds: float | None = setting(
        None, Message("With {isolate}: timeout per video."), metavar="SECONDS", bounds=TIMEOUT_BOUNDS
    )
    stall_limit_seconds: float = setting(
        600.0,
        Message("With {isolate}: timeout for the next frame of a video. Also limits the silence of a model's server."),
        metavar="SECONDS",
        bounds=TIMEOUT_BOUNDS,
    )
    claim_seconds: float = setting(
        60.0,
        "If the process that is working on a video sends no heartbeat for this many seconds, another process takes "
        "the video over. The value must be the same for all processes that share an output folder.",
        metavar="SECONDS",
        bounds=TIMEOUT_BOUNDS,
    )
    memory_limit: ByteSize | None = setting(
        None,
        "Memory per process for buffered frames and batches, excluding models, such as 4GB or 500MB. A video fails if "
        "one frame needs more.  [default: a quarter of the machine's memory, divided among its processes]",
        metavar="BYTES",
        bounds=MEMORY_LIMIT_BOUNDS,
    )
    engine: Literal["local", "ray"] = setting(
        "local", "Where to run: local (this machine) or ray (a Ray cluster; needs the extra `ray`)."
    )
    address: str | None = setting(
        None,
        Message(
            "With {engine}: the cluster to use, which is auto (this machine's cluster), local (start a cluster here "
            "for the run) or ray://HOST:PORT.  [default: auto if this machine is in a cluster, else local]",
            engine="ray",
        ),
        metavar="ADDRESS",
    )
    workers: int | None = setting(
        None,
        Message(
            "Number of worker processes, spread over the devices. Each decodes one video at a time, and loads its own "
            "models. With {engine}, the maximum number.  [default: 1 on a CPU, up to 4 per GPU; with Ray, scales with "
            "the cluster]",
            engine="ray",
        ),
        metavar="N",
        bounds=WORKER_COUNT_BOUNDS,
    )
    cpus_per_worker: float | None = setting(
        None,
        Message(
            "With {engine}: CPUs per worker.  [default: 4; with a GPU, an equal share of the machine's CPUs]",
            engine="ray",
        ),
        metavar="N",
        bounds=WORKER_RESOURCE_BOUNDS,
    )
    gpus_per_worker: float | None = setting(
        None,
        Message(
            "With {engine}: GPUs per worker; 0.5 puts two workers on one GPU.  [default: 1 if the cluster has GPUs]",
            engine="ray",
        ),
        metavar="N",
        bounds=dataclasses.replace(WORKER_RESOURCE_BOUNDS, minimum=0),
    )

    def __post_init__(self) -> None:
        check_choices(self)
        check_bounds(self)
        self._check_engine()
        self._check_workers()
        is_mirrored = self.layout == "mirror"
        has_input_root = self.input_root is not None
        if is_mirrored != has_input_root:
            raise SettingsError(Message("{layout} and {input_root} must be given together", layout="mirror"))
        if self.device is not None and self.devices is not None:
            raise SettingsError(Message("{device} and {devices} are mutually exclusive: give only one of them"))
        if not self.device_names:
            raise SettingsError(Message("{devices} must name at least one device, such as cuda:0,cuda:1"))
        if len(self.device_names) > MAX_DEVICES:
            raise SettingsError(
                Message(
                    "{devices} must name at most {} devices (one process each), got {}",
                    MAX_DEVICES,
                    len(self.device_names),
                )
            )
        if self.prune and (self.shard is not None or self.retry_failed):
            raise SettingsError(Message("{prune} needs a run over all videos, without {shard} and {retry_failed}"))
        _ = self.part  # raises SettingsError if shard is invalid

    def _check_workers(self) -> None:
        if self.workers is None or self.engine == "ray":
            return
        if self.workers > 1 and self.on_extraction == "print":
            raise SettingsError(
                Message("{workers} would print unlabeled features out of order"),
                hints=["remove it", Hint("or save the features with {on_extraction}", on_extraction="numpy")],
            )
        if self.workers > MAX_DEVICES:
            raise SettingsError(Message("{workers} must be at most {}, got {}", MAX_DEVICES, self.workers))
        if set(self._list_named_devices()) - set(self.device_names):
            raise SettingsError(
                Message("{workers} would leave some of the {devices} idle", workers=self.workers),
                hints=[Hint("use {workers}", workers=len(self._list_named_devices()))],
            )

    def _check_engine(self) -> None:
        if self.engine == "ray" and self.devices is not None:
            raise SettingsError(
                Message("{devices} applies to this machine only"),
                hints=[
                    Hint("with {engine}, give {workers}, {cpus_per_worker} and {gpus_per_worker} instead", engine="ray")
                ],
            )
        ray_only = [Setting(name) for name in RAY_SETTINGS if getattr(self, name) is not None]
        if self.engine != "ray" and ray_only:
            raise SettingsError(
                Message("{} can only be given with {engine}", join_messages(" and ", ray_only), engine="ray")
            )
        for name in ("cpus_per_worker", "gpus_per_worker"):
            amount = getattr(self, name) or 0
            if amount > 1 and amount % 1:
                raise SettingsError(
                    Message(
                        "{} must be a whole number if greater than 1, as Ray requires, got {:g}", Setting(name), amount
                    )
                )

    @property
    def streams_list(self) -> bool:
        """Whether the list of videos is read lazily, because it may not fit in memory."""
        return self.engine == "ray"

    @property
    def device_names(self) -> list[str | None]:
        """The device of each process; None means the best device available."""
        names = self._list_named_devices()
        if self.workers is None or self.engine == "ray":
            return names
        return list(islice(cycle(names), self.workers))

    def _list_named_devices(self) -> list[str | None]:
        if self.devices is None:
            return [self.device]
        return [name.strip() for names in self.devices for name in names.split(",") if name.strip()]

    @property
    def writes_files(self) -> bool:
        """Whether features are saved."""
        return self.on_extraction != "print" and (self.on_extraction or self.output_path) is not None

    @property
    def in_processes(self) -> bool:
        """Whether videos are decoded in separate processes."""
        has_local_workers = self.workers is not None and self.engine != "ray"
        return self.isolate or has_local_workers or self.devices is not None or self.time_limit_seconds is not None

    @property
    def part(self) -> tuple[int, int]:
        """`shard` as (zero-based index, number of shards). Raises SettingsError if it is invalid."""
        if self.shard is None:
            return 0, 1
        match = re.fullmatch(r"\s*([0-9]{1,9})/([0-9]{1,9})\s*", self.shard)
        if match is not None and 1 <= int(match[1]) <= int(match[2]):
            return int(match[1]) - 1, int(match[2])
        raise SettingsError(Message("{shard} must be one of 1/n to n/n, such as 1/4, got {}", short_repr(self.shard)))


RUN_SETTING_NAMES = {field.name for field in dataclasses.fields(RunSettings)}
