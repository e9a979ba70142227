"""Models that no installed package registers: a Python file, a plug-in class, or a PyTorch module.

Each becomes a `ModelFamily`, which a `CustomFeature` carries wherever the name of a feature goes. Only `arguments.py`
creates one, from what the user has passed. Text from an output folder, a config file or a recipe stays a plain string,
so it cannot make a command run a file.
"""
