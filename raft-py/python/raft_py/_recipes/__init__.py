"""The implementation of the recipes: locks, queues and caches on top of the store."""
