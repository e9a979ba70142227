"""Works around what Wine 8 lacks, or does differently from Windows. windows.sh has Python import this at startup."""

import _winapi
import ntpath
import os
import sys

MORE_DATA_ERROR = 234
PRIVILEGE_NOT_HELD_ERROR = 1314
get_final_path = ntpath._getfinalpathname


def refuse_symlink(*arguments, **options):
    """Wine reports success but creates no link. Fail instead, as Windows does outside Developer Mode."""
    raise OSError(0, "A required privilege is not held by the client", None, PRIVILEGE_NOT_HELD_ERROR)


def get_final_path_of_any_length(path):
    """Wine's buffer for this holds 260 characters. As there are no links, a longer path is already final."""
    try:
        return get_final_path(path)
    except OSError as error:
        if error.winerror != MORE_DATA_ERROR:
            raise
        return "\\\\?\\" + ntpath.abspath(path).removeprefix("\\\\?\\")


del _winapi.CopyFile2  # Wine lacks it. `shutil.copy2` then copies the bytes itself.
sys.modules["_wmi"] = None  # its queries crash Wine. `platform` then reads the registry.
os.symlink = refuse_symlink
ntpath._getfinalpathname = get_final_path_of_any_length
