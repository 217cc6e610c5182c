"""Keeps the token of a URL out of Celery's reports, and out of replies, which pass through the store."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from typing import Any

from celery.app import utils


def without_token(url: str, mask: str = "**") -> str:
    """Hides the tokens in the endpoints of a URL."""
    return re.sub(r"((?:\w+://)*)[^,]+@", lambda found: f"{found[1]}{mask}@", url)


def take_url(connection: Any) -> str:
    """Returns the URL of a kombu connection. `inspect stats` shows all its parameters except the password, so
    a URL with a token moves there. Clones of the connection inherit it."""
    url: str = connection.hostname or ""
    if connection.alt and all(re.fullmatch(r"raft://.*:\d+/?(\?.*)?", it) for it in connection.alt):
        url = ",".join(connection.alt)  # The client fails over.
        connection.alt = []
        connection.cycle = None
    if "@" in url:
        if without_token(str(connection.password)) == url:
            url = connection.password
        connection.password = url
    connection.hostname = without_token(url)
    return url


def _is_url(value: object) -> bool:
    return isinstance(value, str) and value.startswith(("raft://", "async+raft://"))


def _sanitize_url(original: Callable[..., Any], url: Any, *arguments: Any, **options: Any) -> Any:
    return without_token(url) if _is_url(url) else original(url, *arguments, **options)


def _filter_settings(original: Callable[..., Any], conf: Any) -> dict[Any, Any]:
    return {name: without_token(it) if _is_url(it) else it for name, it in original(conf).items()}


def mask_in_reports() -> None:
    """Extends Celery's filters, which mask only the password of a simple URL, and only in some settings."""
    utils.filter_hidden_settings = functools.partial(_filter_settings, utils.filter_hidden_settings)
    for name in vars(utils).keys() & {"sanitize_url", "maybe_sanitize_url"}:  # It depends on the release.
        setattr(utils, name, functools.partial(_sanitize_url, getattr(utils, name)))
