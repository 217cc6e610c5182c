"""What the adapters for Celery, Channels, Django, Flask and `limits` do in the store. Only the subpackage
`celery` imports its framework."""
