"""A list and a dict whose `repr` is a custom report. pickle and YAML save them as a plain list and dict."""

from collections.abc import Callable, Iterable
from typing import Any

from yaml.representer import Representer, SafeRepresenter


class PrintableList[T](list[T]):
    def __init__(self, items: Iterable[T] = (), describe: Callable[[list[T]], str] = repr) -> None:
        super().__init__(items)
        self._describe = describe

    def __repr__(self) -> str:
        return self._describe(list(self)) if self else "[]"

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)


class PrintableDict[T](dict[str, T]):
    def __init__(self, items: Iterable[tuple[str, T]] = (), describe: Callable[[dict[str, T]], str] = repr) -> None:
        super().__init__(items)
        self._describe = describe

    def __repr__(self) -> str:
        return self._describe(dict(self))

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


for representer in (SafeRepresenter, Representer):
    representer.add_representer(PrintableList, SafeRepresenter.represent_list)
    representer.add_representer(PrintableDict, SafeRepresenter.represent_dict)
