"""Python imports this module at startup in every process that a test starts, because its folder is on PYTHONPATH."""

import hidden_gpus  # noqa: F401
import network_guard  # noqa: F401
