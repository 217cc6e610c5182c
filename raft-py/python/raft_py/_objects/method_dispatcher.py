"""Runs the commands and queries that are calls of methods."""

from __future__ import annotations

import functools
import inspect
import itertools
from collections.abc import Callable, Iterator, Mapping, MappingView
from typing import Any

from raft_py._errors import BadRequestError, TooLargeError
from raft_py._objects.execution_context import context
from raft_py._objects.replicated import MethodSignature, unknown_method_message

PROPERTY_TYPES = (property, functools.cached_property)
SPECIAL_READS = (
    "__bool__",
    "__call__",
    "__contains__",
    "__float__",
    "__getitem__",
    "__int__",
    "__iter__",
    "__len__",
    "__reversed__",
    "__str__",
)
"""The special methods that a proxy can query."""
_CALL_FIELDS = frozenset({"call", "args", "named", "on", "stamp", "strict", "wait", "proxy"})
# Methods that only the node calls.
_NODE_ONLY_METHODS = ("restore", "run_version", "snapshot")
# An endless generator must not exhaust the node's memory.
_MAX_ITERATOR_ITEMS = 1_000_000


def check_fields(call: Mapping[Any, Any]) -> None:
    """Refuses a call with a field that nodes would ignore. Commands are checked before they are proposed,
    because those in the log must replay as they ran."""
    if not call.keys() <= _CALL_FIELDS:
        unknown = ", ".join(sorted(map(repr, call.keys() - _CALL_FIELDS)))
        raise BadRequestError(f'a call has no field {unknown}: pass arguments in "args" or "named"')


def is_readable(kind: type, name: str) -> bool:
    """Whether a query can use this member of a class."""
    if name.startswith("_"):
        return name in SPECIAL_READS or name in getattr(kind, "_raft_private_reads", ())
    return name not in getattr(kind, "_raft_node_only_methods", _NODE_ONLY_METHODS)


def _materialize(result: Any) -> Any:
    """Converts views and iterators, which cannot be sent."""
    if not isinstance(result, (Iterator, MappingView)):
        return result
    items = list(itertools.islice(result, _MAX_ITERATOR_ITEMS + 1))  # type: ignore[arg-type]
    if len(items) > _MAX_ITERATOR_ITEMS:
        raise TooLargeError(f"the result has over {_MAX_ITERATOR_ITEMS} items: read them in pages")
    return {"$iterator": items} if isinstance(result, Iterator) else items


def _shallow_state(part: object) -> dict[str, tuple[object, int]]:
    """Returns the public attributes and their sizes, if they are the replicated state. Private ones may be
    caches."""
    kind = type(part)
    if hasattr(kind, "snapshot") or hasattr(kind, "_raft_node_only_methods"):
        return {}
    return {
        name: (value, len(value) if type(value) in (dict, list, set) else 0)
        for name, value in getattr(part, "__dict__", {}).copy().items()
        if not name.startswith("_") and not isinstance(getattr(kind, name, None), functools.cached_property)
    }


def _check_unchanged(part: object, method: str, before: dict[str, tuple[object, int]]) -> None:
    """Detects a missing `@replicated`, if the method has assigned or resized an attribute."""
    for name, (value, size) in _shallow_state(part).items():
        if name not in before or before[name][0] is not value or before[name][1] != size:
            raise BadRequestError(
                f"{method}() changed {name} on one replica only: decorate it with @replicated"
            )


def _unhandled(message: str) -> BadRequestError:
    """Returns the error for a call that another release of the class may accept."""
    if context.host is not None:
        context.host.note_unhandled()
    return BadRequestError(message)


class MethodDispatcher:
    """A state machine whose commands are calls of methods: `{"call": "add", "args": [1]}`.

    `"named"` contains arguments by name, and `"on"` the name of the object if there are several. `"stamp"`
    has the caller's time and seed, and `"strict"` forbids reading other objects. Queries have the same form,
    and call public methods without `@replicated`. Those of a client's objects have `"proxy"`, and can also
    use properties and special methods.
    """

    def __init__(self, parts: Mapping[str, Any]) -> None:
        self._parts = parts
        self._methods: dict[tuple[str, str], Callable[..., Any]] = {}
        """The methods that were called before, by the name of the object and their own."""

    def apply(self, command: Any) -> Any:
        """Calls a replicated method."""
        method, arguments, named = self._read(command)
        name = command["call"]
        parameters: MethodSignature | None = getattr(method, "_raft_parameters", None)
        if parameters is None:
            raise _unhandled(f"{name} is not a @replicated method: use query to call it")
        if context.host is not None and parameters.since > context.host.running:
            # The nodes with earlier code return the same result.
            raise BadRequestError(unknown_method_message(name))
        try:
            parameters.check(arguments, named)
        except TypeError:
            known = ", ".join(parameters.names)
            raise _unhandled(f"the arguments of the call do not fit {name}({known})") from None
        result = method(*arguments, **named)
        if command.get("wait") is True and context.host is not None:
            return {"index": context.host.index, "answer": result}
        return result

    def query(self, question: Any) -> Any:
        """Calls a method that reads."""
        mode = self.proxy_mode(question)
        if mode == "progress" and context.host is not None:
            return [context.host.running, context.host.index]
        if mode and (getter := self._find_property(question)) is not None:
            return _materialize(getter())
        method, arguments, named = self._read(question)
        check_fields(question)
        name, part = question["call"], getattr(method, "__self__", None)
        is_hidden = not is_readable(type(part), name) or (name.startswith("_") and not mode)
        if is_hidden or hasattr(method, "_raft_parameters"):
            raise BadRequestError(f"{name} is not a method that reads: use propose to call a @replicated one")
        if not mode:
            return method(*arguments, **named)
        before = _shallow_state(part)
        result = _materialize(method(slice(*arguments)) if mode == "slice" else method(*arguments, **named))
        _check_unchanged(part, name, before)
        return result

    @staticmethod
    def proxy_mode(question: Any) -> Any:
        """Returns `read`, `slice` or `progress` for the query of a proxy, and otherwise None."""
        return question.get("proxy") if type(question) is dict else None

    def _find_property(self, question: dict[str, Any]) -> Callable[[], Any] | None:
        part, name = self._parts.get(str(question.get("on", ""))), str(question.get("call"))
        member: Any = getattr(type(part), name, None)
        if not isinstance(member, PROPERTY_TYPES) or not is_readable(type(part), name):
            return None
        # A cached value would become part of this replica's state.
        return lambda: getattr(part, name) if isinstance(member, property) else member.func(part)

    def _read(self, call: Any) -> tuple[Callable[..., Any], list[Any], dict[str, Any]]:
        if type(call) is not dict or type(call.get("call")) is not str:
            raise BadRequestError('a call has the form {"call": "add", "args": [1]}')
        arguments, named = call.get("args", []), call.get("named", {})
        if type(arguments) is not list or type(named) is not dict or not set(map(type, named)) <= {str}:
            raise BadRequestError('"args" must be a list, and "named" an object')
        return self._find(str(call.get("on", "")), call["call"]), arguments, named

    def _find(self, on: str, name: str) -> Callable[..., Any]:
        method = self._methods.get((on, name))
        if method is None:
            part = self._parts.get(on)
            if part is None:
                raise BadRequestError(f'"on" must be one of {", ".join(map(repr, self._parts))}')
            if not inspect.isfunction(getattr(type(part), name, None)):
                raise _unhandled(unknown_method_message(name))
            # An override without @replicated has run where the call comes from, and has called this one.
            found = (vars(base).get(name) for base in type(part).__mro__)
            changing = next((member for member in found if hasattr(member, "_raft_parameters")), None)
            method = getattr(part, name) if changing is None else changing.__get__(part)
            self._methods[on, name] = method
        return method
