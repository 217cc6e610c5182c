"""The settings of every service."""

import os

import raft_py.celery  # noqa: F401

CELERY_BROKER_URL = CELERY_RESULT_BACKEND = "raft://"
RAFT = {"BACKEND": "raft_py.django.RaftCache", "LOCATION": "raft://"}
CACHES = {"default": {**RAFT, "OPTIONS": {"PREFIX": "cache/", "MAX_BYTES": 64 << 20}}, "sessions": RAFT}
SESSION_ENGINE = "raft_py.django"
SESSION_CACHE_ALIAS = "sessions"

# The rest is as it would be with Redis.
CELERY_TASK_ACKS_LATE = CELERY_TASK_REJECT_ON_WORKER_LOST = True
CELERY_BEAT_SCHEDULE = {"tick": {"task": "mysite.celery.tick", "schedule": 5}}
SECRET_KEY = os.environ["SECRET_KEY"]
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
ROOT_URLCONF = "mysite.urls"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "/database/db.sqlite3"}}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]
