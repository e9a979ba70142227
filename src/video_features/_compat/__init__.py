"""Import paths and names of earlier releases. `aliases.py` lists them and installs the adapters."""
