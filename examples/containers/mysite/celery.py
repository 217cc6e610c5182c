"""The Celery application and its tasks."""

from celery import Celery
from django.core.cache import cache

app = Celery("mysite")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task
def create_report(username: str) -> str:
    return f"a report for {username}"


@app.task(ignore_result=True)
def tick() -> None:
    """Counts the runs of the schedule."""
    cache.add("ticks", 0, timeout=None)
    cache.incr("ticks")
