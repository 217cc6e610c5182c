"""The key-value store: requests, calls, watches and leases."""
