"""Runs a Python example of a Markdown page as a module."""

import re
import sys
import types


def read_example(page, heading):
    _, section = page.read_text(encoding="utf-8").split(f"## {heading}\n")
    return re.search(r"```python\n(.*?)```", section, flags=re.DOTALL)[1]


def import_example(page, heading, monkeypatch):
    """Run the first Python block under a heading as the module `example`, and return it."""
    module = types.ModuleType("example")
    module.__file__ = str(page)
    monkeypatch.setitem(sys.modules, "example", module)
    exec(read_example(page, heading), vars(module))
    return module
