"""Replicated objects: the decorators, the codec, the hosts that run objects, and proxies."""
