"""Runs the command `video-features`."""

import gc
import sys
import traceback

from ._utils.signals import exit_on_interrupt
from .errors import error_message

# These commands create many small objects for each video, and keep them until they exit.
LISTING_COMMANDS = ("search", "status")
# Allocations between garbage collections. With Python's default, these commands spend a third of their time collecting.
LISTING_GC_THRESHOLD = 2_000_000


def main() -> None:
    if sys.argv[1:] and sys.argv[1] in LISTING_COMMANDS:
        gc.set_threshold(LISTING_GC_THRESHOLD)
    exit_on_interrupt()  # the imports below take a moment
    try:
        from ._utils.logs import quiet_pytorch_unless_verbose
        from ._utils.process import mark_as_own_process
        from .runner.engines.forkserver import prestart_forkserver

        mark_as_own_process()
        quiet_pytorch_unless_verbose(sys.argv[1:])
        prestart_forkserver(sys.argv[1:])
        from .cli.main import main as run
    except Exception as error:  # a library is missing, broken or too old
        from ._utils.log_once import warn_about_unsupported_libraries

        warn_about_unsupported_libraries(error)
        if sys.argv[1:2] == ["doctor"]:
            _print_versions(error)
        if "--verbose" in sys.argv:
            raise
        sys.exit(f"Error: cannot start: {error_message(error)}; --verbose shows the traceback")
    run()


def _print_versions(error: Exception) -> None:
    """Print the part of `doctor`'s report that needs no library."""
    from ._installation import PROJECT, explain_unsupported, find_version, get_module_name, read_supported_ranges

    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    print(f"python {sys.version}")
    for package in filter(find_version, [PROJECT, *read_supported_ranges()]):
        print(explain_unsupported(package) or f"{package} {find_version(package)}")
        if package != PROJECT and get_module_name(package) in modules:
            print(f"{package} cannot be imported: reinstall it")


if __name__ == "__main__":
    main()
