"""The parts of the `Scheduler`: claims, waiting for copies, the order of outcomes, and their log."""
