"""Inspects records, which are dataclasses and pydantic 2 models, without importing pydantic."""

from __future__ import annotations

import dataclasses
import sys
import types
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, Union, cast, get_args, get_origin, get_type_hints

UNIONS = (Union, getattr(types, "UnionType", Union))
SCALARS = frozenset({str, int, float, bool, type(None)})


def is_pydantic(kind: Any) -> bool:
    """Whether a class is a pydantic model."""
    return hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_dump")


def is_record(kind: Any) -> bool:
    """Whether a class is a dataclass or a pydantic model."""
    return hasattr(kind, "__dataclass_fields__") or is_pydantic(kind)


def field_types(kind: Any) -> Mapping[str, Any]:
    """Returns the annotations of a class's fields. Those that cannot be resolved remain strings."""
    if is_pydantic(kind):
        return {name: field.annotation for name, field in kind.model_fields.items()}
    if not dataclasses.is_dataclass(kind):
        return {}
    try:
        return _evaluate_all(cast(Any, kind))
    except (NameError, TypeError):  # This is not cached, because the module may define the name later.
        return {field.name: _resolve(kind, field) for field in dataclasses.fields(kind)}


@lru_cache(maxsize=1024)
def _evaluate_all(kind: Any) -> Mapping[str, Any]:
    return {field.name: _evaluate(kind, field) for field in dataclasses.fields(kind)}


def _resolve(kind: Any, field: dataclasses.Field[Any]) -> Any:
    try:
        return _evaluate(kind, field)
    except (NameError, TypeError):
        return field.type


@lru_cache(maxsize=4096)
def _evaluate(kind: Any, field: dataclasses.Field[Any]) -> Any:
    # One field at a time: a name that only type checkers import must not affect the other fields.
    owners = (base for base in reversed(kind.__mro__) if field in _own_fields(base))
    owner = next(owners, kind)
    return _evaluate_annotation(owner, field.type)


def _evaluate_annotation(owner: type, annotation: Any, outer_names: tuple[str, ...] = ()) -> Any:
    single = type("Field", (), {"__module__": owner.__module__, "__annotations__": {"value": annotation}})
    hint = get_type_hints(single, localns={owner.__name__: owner})["value"]
    return hint if sys.version_info >= (3, 11) else _evaluate_arguments(owner, hint, outer_names)


def _evaluate_arguments(owner: type, hint: Any, outer_names: tuple[str, ...]) -> Any:
    """Before Python 3.11, `typing` resolves the name in `List["Line"]`, but not that in `list["Line"]`.
    As later, a recursive alias is not resolved within itself."""
    if isinstance(hint, str) and hint not in outer_names:
        return _evaluate_annotation(owner, hint, (*outer_names, hint))
    kind: Any = get_origin(hint)
    if kind not in (*UNIONS, list, Sequence, dict, Mapping):
        return hint
    arguments = tuple(_evaluate_arguments(owner, it, outer_names) for it in get_args(hint))
    return Union[arguments] if kind in UNIONS else types.GenericAlias(kind, arguments)


def _own_fields(kind: type) -> Any:
    return vars(kind).get("__dataclass_fields__", {}).values()


def field_values(value: Any) -> dict[str, Any]:
    """Returns the fields of a record by their names."""
    kind = type(value)
    if is_pydantic(kind):
        return {name: vars(value).get(name) for name in kind.model_fields} | (value.model_extra or {})
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(kind)}
