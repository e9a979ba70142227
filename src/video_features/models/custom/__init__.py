"""Models that no installed package registers: a Python file, a plug-in class, or a PyTorch module.

Each such model is wrapped in a `CustomFeature`, which holds its name and its `ModelFamily`. Custom
features are created only through `arguments.py`, from arguments that the user has passed directly. A name read from an
output folder, a config file or a recipe stays a plain string, so it can never cause a Python file to be run.

Two values detect that a user's model has changed between runs. Its digest is a hash of its code and data. Its signature
records what it computes for generated test inputs; running that test is called probing.
"""
