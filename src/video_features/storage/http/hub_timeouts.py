"""Keeps the timeouts of `huggingface_hub` within what a socket can wait for.

Mirrors set huge timeouts to mean "never". The library's HTTP client passes them to `poll`, which takes 32 bits of
milliseconds, so every request would fail with "OverflowError: timeout is too large".
"""

import os
import sys

TIMEOUT_VARIABLES = ("HF_HUB_ETAG_TIMEOUT", "HF_HUB_DOWNLOAD_TIMEOUT")
MAX_TIMEOUT_SECONDS = (2**31 - 1) // 1000  # almost 25 days


def cap_hub_timeouts() -> None:
    """Lower the timeouts that exceed `MAX_TIMEOUT_SECONDS`, without importing `huggingface_hub`.

    The library copies each variable into a constant when it is imported. `get_hf_file_metadata` keeps another copy as
    the default of `timeout`, so its callers must pass that argument.
    """
    constants = sys.modules.get("huggingface_hub.constants")
    for name in TIMEOUT_VARIABLES:
        seconds = os.environ.get(name, "").strip()
        if seconds.isdecimal() and int(seconds) > MAX_TIMEOUT_SECONDS:
            os.environ[name] = str(MAX_TIMEOUT_SECONDS)
        if getattr(constants, name, 0) > MAX_TIMEOUT_SECONDS:
            setattr(constants, name, MAX_TIMEOUT_SECONDS)
