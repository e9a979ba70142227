"""`SharedStrings`: an array of strings in which equal items share their memory."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import numpy as np

IN_PLACE_FUNCTIONS = (np.copyto, np.place, np.put, np.putmask)


class SharedStrings(np.ndarray[Any, np.dtype[Any]]):
    """An array of Python strings, which takes 8 bytes per item. NumPy's own strings take 4 bytes per character.

    NumPy's functions get a temporary array of NumPy's strings instead, so that `np.save` needs no pickle.
    """

    @classmethod
    def from_runs(cls, strings: Sequence[str], lengths: Sequence[int]) -> SharedStrings:
        """Repeat each string as often as its length says."""
        return np.repeat(np.array(strings, object), lengths).view(cls)

    def __array_function__(
        self, func: Callable[..., Any], types: Iterable[type], args: Iterable[Any], kwargs: Mapping[str, Any]
    ) -> Any:
        dtype = object if func in IN_PLACE_FUNCTIONS else str
        return func(*_to_plain(tuple(args), dtype), **_to_plain(dict(kwargs), dtype))

    def __array_ufunc__(self, ufunc: np.ufunc, method: str, *inputs: Any, **kwargs: Any) -> Any:
        takes_objects = any("O" in signature for signature in ufunc.types)  # as comparisons do
        dtype = object if takes_objects else str
        return getattr(ufunc, method)(*_to_plain(inputs, dtype), **_to_plain(kwargs, dtype))

    def __repr__(self) -> str:
        return repr(self.view(np.ndarray))

    def __str__(self) -> str:
        return str(self.view(np.ndarray))


def _to_plain(value: Any, dtype: type) -> Any:
    """Replace each `SharedStrings` among nested arguments with a plain array."""
    if isinstance(value, SharedStrings):
        plain = value.view(np.ndarray)
        return plain.astype(dtype, copy=False) if plain.dtype == object else plain  # `argsort` returns integers
    if isinstance(value, dict):
        return {key: _to_plain(item, dtype) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(_to_plain(item, dtype) for item in value)
    return value
