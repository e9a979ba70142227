"""Explains a download that failed because its cache cannot be written."""

import errno
import os

from ..errors import iter_causes
from ..storage.caches.disk_cache import torch_hub_folder
from .hub_cache import hub_cache_root

CACHE_ERRNOS = (errno.EACCES, errno.EROFS, errno.ENOSPC, errno.EDQUOT)
HUB_CACHE_VARIABLES = ("HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE")  # they override HF_HOME


def explain_unwritable_cache(error: BaseException, *, is_hub: bool) -> str:
    """Return the cause and the next step if the cache is read-only, full or over its quota, and otherwise ""."""
    if is_hub:
        folder, variable = hub_cache_root(), next(filter(os.environ.get, HUB_CACHE_VARIABLES), "HF_HOME")
    else:
        folder, variable = torch_hub_folder(), "TORCH_HOME"
    for cause in iter_causes(error):
        if isinstance(cause, PermissionError) and cause.errno and cause.filename is None:
            continue  # a firewall refuses a socket in this way
        for code in CACHE_ERRNOS:
            reason = os.strerror(code)
            # Xet, the Hub's native downloader, reports only a text.
            if getattr(cause, "errno", None) == code or f"{reason} (os error" in str(cause):
                return f"could not be saved in {folder} ({reason}): set {variable} to a writable folder with free space"
    return ""
