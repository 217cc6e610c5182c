"""The rows of the workload `breadth`, and what runs them. `model.py` explains how to add one."""
