"""Keeps the decorators of our functions out of the digest of a user's model that calls them.

A library function is hashed by its name and its closure, and a decorator changes the closure. Without this module,
adding a decorator to a function such as `open_video` would make every model that calls it look modified.
"""

from __future__ import annotations

import inspect
from pathlib import Path
from types import FunctionType

from .library_paths import PACKAGE_FOLDER

# These functions already had decorators in 0.4.0, so users' saved digests include those decorators. Their hashes are
# frozen here. Never change this table.
RELEASED_DIGESTS = {
    "Stream.changed": "d0824bc03d25d23c3b315faf53be7c444117ea3ce360e31974c587bdbc10611b",
    "classify": "e172d887796bb742b3d2c39cb5fe92c550298d217acb0db552627fa7479fae5d",
    "compare": "f69efbe5829f90bb67c1a6a41a0d8877cddb70f756d16cc0b1611e46b24059b0",
    "convert": "62bc4609fc10ec785908f70b9fa4332de46b659b9e511b1286efcd42685cbd30",
    "cut": "b13f9980934dc6c79094f83b659a14c1311583b608f0d70e2311814dca28ef65",
    "find_duplicates": "5ebbac7bdda011c654ead1cc521db4ed216d42c7da8bb885a55ade99796096ea",
    "load_state_dict_strict": "fc80f7cf4c99bd503ac0c089616bc4c703ebf50356423b4cf40417e2653b490d",
    "push": "cf9f78be1ffded105985b1401174add117fc2df29e849f86e4132f09064a92f8",
    "search": "aee00a2bec9afba5e9a5c4c16781311002d8221d6d21a3c54abf3f9e29abac1b",
    "setting": "4e57ad06cf73e90175c009af528d096c7745eec2412c1ec57222fd9bd3c85c6b",
    "status": "3c6e9ee003e2e643502b300e98411507c83ed1bb950f9b082ea90a4b17de13f4",
    "table": "ab375bd1427baf2bf539cfbdec65c3e4f9b74b46c75b3341df10da81fba0e21e",
}


def is_our_decorated_function(function: FunctionType) -> bool:
    """Return whether a function is one of our wrappers around one of our functions."""
    return hasattr(function, "__wrapped__") and _is_ours(function) and _is_ours(inspect.unwrap(function))


def _is_ours(function: object) -> bool:
    code = getattr(function, "__code__", None)  # not `__module__`, which a wrapper copies from the wrapped function
    return code is not None and Path(code.co_filename).is_relative_to(PACKAGE_FOLDER)
