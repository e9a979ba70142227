"""Imports PyTorch into the forkserver, which takes only module names. Nothing else should import this module.

The garbage collector would scan PyTorch's objects during the import, and for another second at exit. Until then, the
server holds the command's stdout open, so a pipe or a notebook would wait for it.
"""

import gc

gc.disable()
try:
    from ...runtimes import pytorch  # noqa: F401
finally:
    gc.freeze()
    gc.enable()
