"""What the adapters for Django and `limits` do in the store. This imports neither package."""
