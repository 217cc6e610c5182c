"""Holds one node of three in a state, and runs operations there.

`states` and `operations` are the two tables. `nodes` has the members, in Python and in C, and `objects` has
the Python objects that they replicate. state_machines/test_operations_in_states.py checks the promises.
"""
