"""The implementation of `Database`: replicated SQLite."""
