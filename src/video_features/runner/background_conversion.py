"""Converts models to OpenVINO in a detached process, after a command's short first run.

`runtimes/model_runner.py` decides whether a run starts in PyTorch, and when it converts the model itself.

The process extracts one of the run's videos again, without saving anything, which leaves the converted models in the
cache. If it fails or is killed, as at the end of a container, the next run converts them itself.
"""

from __future__ import annotations

import logging
import os
import pickle
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import replace

from ..extraction.extractor import run_extractors
from ..media import open_source
from ..outputs.provenance import SourceMetadata
from ..runtimes.devices import CPU
from ..settings import RunSettings
from .video_processor import WorkerConfig

log = logging.getLogger(__name__)

NICENESS = 10  # the user's next command goes first
# The module search path comes first, so that the process imports the same code and plug-ins as the command.
PROGRAM = f"""
import sys
sys.path = [folder for folder in sys.path if folder]  # without the working directory
import pickle
sys.path[:] = pickle.load(sys.stdin.buffer)
from {__name__} import convert_models
convert_models(*pickle.load(sys.stdin.buffer))
"""


def start_conversion(config: WorkerConfig, examples: Mapping[str, SourceMetadata]) -> None:
    """Start converting the models of the extractors that `examples` names, and return at once."""
    run = RunSettings(show_pred=config.run.show_pred, source_fps=config.run.source_fps)
    arguments = replace(config, run=run), examples
    try:
        process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,  # a pipeline or a CI step must not wait for it
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            creationflags=getattr(subprocess, "DETACHED_PROCESS", 0),  # Windows
        )
        assert process.stdin is not None
        with process.stdin as pipe:
            pipe.write(pickle.dumps(sys.path) + pickle.dumps(arguments))
        process.returncode = 0  # it is meant to outlive this process, so `Popen` need not warn
    except OSError as error:
        log.debug("A later run converts the models, because no process can be started: %s", error)


def convert_models(config: WorkerConfig, examples: Mapping[str, SourceMetadata]) -> None:
    """Run in the background process."""
    if sys.platform != "win32":
        os.nice(NICENESS)
    for extractor in config.with_weights(config.build()):
        if extractor.name in examples:
            source = examples[extractor.name]
            if extractor.segmenter is not None:
                extractor.segmenter.load_on(CPU)
            with open_source(source.path, fps=config.run.source_fps, segment=source.segment) as video:
                run_extractors(video, [extractor.load_on(CPU)])
