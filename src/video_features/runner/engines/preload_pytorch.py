"""Imports PyTorch with the garbage collector paused. Only the forkserver should import this module.

The garbage collector would otherwise scan PyTorch's objects during the import, and for another second at exit. The
forkserver holds the command's stdout open until it exits, so a shell pipe or a notebook would wait for that second.
"""

import gc

gc.disable()
try:
    from ...runtimes import pytorch  # noqa: F401
finally:
    gc.freeze()
    gc.enable()
