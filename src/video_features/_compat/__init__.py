"""Import paths, names and keywords of earlier releases.

`aliases.py` adds released names to the current modules, and replaces nothing. Released keywords are declared at their
definitions, with the decorators of `_utils/legacy_names.py`.
"""
