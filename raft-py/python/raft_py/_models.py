"""Converts dataclasses and pydantic 2 models to and from the store's values, without importing pydantic."""

from __future__ import annotations

import dataclasses
import json
import types
from collections.abc import Mapping, Sequence
from typing import Any, Union, get_args, get_origin, get_type_hints

_UNIONS = (Union, getattr(types, "UnionType", Union))


def is_pydantic(kind: Any) -> bool:
    """Whether a class is a pydantic model."""
    return hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_dump")


def field_types(kind: Any) -> dict[str, Any]:
    """Returns the annotations of a class's fields. Those that cannot be resolved remain strings."""
    if is_pydantic(kind):
        return {name: field.annotation for name, field in kind.model_fields.items()}
    if not dataclasses.is_dataclass(kind):
        return {}
    return {field.name: _resolve(kind, field) for field in dataclasses.fields(kind)}


def _resolve(kind: Any, field: dataclasses.Field[Any]) -> Any:
    # One field at a time: a name that only type checkers import must not affect the other fields.
    owners = (base for base in reversed(kind.__mro__) if field in _own_fields(base))
    owner = next(owners, kind)
    single = type("Field", (), {"__module__": owner.__module__, "__annotations__": {"value": field.type}})
    try:
        return get_type_hints(single, localns={owner.__name__: owner})["value"]
    except (NameError, TypeError):
        return field.type


def _own_fields(kind: type) -> Any:
    return vars(kind).get("__dataclass_fields__", {}).values()


def dump(value: Any) -> Any:
    """Returns the fields of a dataclass or model, and anything else itself. The native module calls this."""
    kind = type(value)
    if is_pydantic(kind):
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if dataclasses.is_dataclass(kind):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(kind)}
    return value


def check(model: Any) -> None:
    """Checks the argument `model`."""
    if model is None:
        return
    if not (isinstance(model, type) and (is_pydantic(model) or dataclasses.is_dataclass(model))):
        raise TypeError(f"model must be a dataclass or a pydantic model, not {model!r}")


def load_item(model: Any, item: Any) -> Any:
    """Converts the value of a `KeyValue` or `Change`, unless that or `model` is None."""
    if model is None or item is None:
        return item
    return item._replace(value=load(model, item.key, item.value))


def load(model: Any, key: str, value: Any) -> Any:
    """Converts the value of a key to an instance of `model`, unless that is None."""
    if model is None:
        return value
    check(model)
    try:
        return _convert(model, json.loads(value) if isinstance(value, bytes) else value)
    except (TypeError, ValueError) as error:
        raise ValueError(f"cannot read the value of {key!r} as {model.__name__}: {error}") from error


def _convert(hint: Any, value: Any) -> Any:
    kind, arguments = get_origin(hint) or hint, get_args(hint)
    if kind in _UNIONS:
        return _convert_union(arguments, value)
    if is_pydantic(kind):
        # Strict models accept a string for a date only in JSON.
        return kind.model_validate_json(json.dumps(value))
    if dataclasses.is_dataclass(kind):
        return _convert_dataclass(kind, _expect(dict, value))
    if arguments and kind in (list, Sequence):
        return [_convert(arguments[0], item) for item in _expect(list, value)]
    if arguments and kind in (dict, Mapping):
        return {key: _convert(arguments[1], item) for key, item in _expect(dict, value).items()}
    if kind in (str, int, float, bool, list, dict, type(None)):
        return value if kind is float and isinstance(value, int) else _expect(kind, value)
    return value


def _convert_union(options: tuple[Any, ...], value: Any) -> Any:
    errors = []
    for option in options:
        try:
            return _convert(option, value)
        except (TypeError, ValueError) as error:  # noqa: PERF203
            errors.append(str(error))
    raise ValueError("; ".join(errors))


def _convert_dataclass(kind: Any, value: dict[str, Any]) -> Any:
    hints = field_types(kind)
    parts = {name: _convert(hints.get(name, Any), part) for name, part in value.items()}
    computed = {field.name for field in dataclasses.fields(kind) if not field.init}
    result = kind(**{name: part for name, part in parts.items() if name not in computed})
    for name in computed & parts.keys():
        object.__setattr__(result, name, parts[name])
    return result


def _expect(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError(f"expected {kind.__name__}, found {value!r:.64}")
    return value
