"""Resuming runs. `update_decision.UpdateDecider` decides whether an output is done, missing, damaged or conflicting."""
