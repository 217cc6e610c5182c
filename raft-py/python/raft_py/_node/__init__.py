"""Nodes and clients, and their lifetime in a process."""
