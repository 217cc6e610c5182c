"""What the public classes of the recipes share: their `repr`, and the standard library's wait arguments."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any, TypeVar, cast

from raft_py._errors import BadRequestError

_Method = TypeVar("_Method", bound=Callable[..., Any])


class _Named:
    _name: str

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name}>"


def leading_bool_is(keyword: str) -> Callable[[_Method], _Method]:
    """Lets a method whose first parameter is `timeout` also take the standard library's `(True, timeout)`."""

    def decorate(method: _Method) -> _Method:
        def call(self: object, *arguments: Any, **named: Any) -> Any:
            if arguments and isinstance(arguments[0], bool):
                return method(self, *arguments[1:], **{keyword: arguments[0]}, **named)
            return method(self, *arguments, **named)

        return cast(_Method, wraps(method)(call))

    return decorate


def wait_timeout(blocking: bool | None, timeout: float | None) -> float | None:
    """Combines `blocking` and `timeout`, as the standard library's locks and queues do."""
    if blocking is None:
        return None if timeout is True else timeout
    if blocking:
        return None if timeout == -1 else timeout
    if timeout not in (None, -1):
        raise BadRequestError(f"timeout={timeout} contradicts a call that does not block: pass only one")
    return 0
