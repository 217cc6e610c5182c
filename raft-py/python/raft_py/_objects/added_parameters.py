"""`@replicated(added=…)`: the parameters that later versions of a class have given a method."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from inspect import Parameter, Signature
from typing import Any

from raft_py._errors import BadRequestError


def unfit_arguments_message(method: str, parameters: Sequence[str]) -> str:
    # Nodes with earlier code return this result too, so the text must not change.
    return f"the arguments of the call do not fit {method}({', '.join(parameters)})"


class EarlierSignature:
    """The parameters that a method had before a version added more."""

    def __init__(self, parameters: Sequence[Parameter]) -> None:
        self._signature = Signature(parameters)
        self.names = [parameter.name for parameter in parameters[1:]]

    def check(self, arguments: Sequence[Any], named: Mapping[str, Any]) -> None:
        """Raises TypeError if a call with these arguments, besides `self`, was not possible."""
        self._signature.bind(None, *arguments, **named)


class AddedParameters:
    """Callers omit an added parameter while it has its default. Until its version runs, all replicas refuse a
    call with it, exactly as those with earlier code do."""

    def __init__(self, method: str, signature: Signature, versions: Mapping[str, int]) -> None:
        _check_marks(method, signature, versions)
        parameters = list(signature.parameters.values())
        self._method = method
        self._defaults = {name: signature.parameters[name].default for name in versions}
        self._positional = [it.name for it in parameters[1:] if it.kind < Parameter.VAR_POSITIONAL]
        self._before = {
            version: EarlierSignature([it for it in parameters if versions.get(it.name, 1) < version])
            for version in sorted(versions.values())
        }
        self.newest_version = max(self._before)

    def earlier_signature(self, running: int) -> EarlierSignature | None:
        """Returns the parameters of the version that the cluster runs, or None if it has all."""
        return next((signature for version, signature in self._before.items() if running < version), None)

    def without_defaults(
        self, arguments: Sequence[Any], named: Mapping[str, Any]
    ) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Returns the arguments to send."""
        count = len(arguments)
        last = len(self._positional)  # Later arguments belong to `*args`.
        while 0 < count <= last and self._is_default(self._positional[count - 1], arguments[count - 1]):
            count -= 1
        kept = {name: value for name, value in named.items() if not self._is_default(name, value)}
        return arguments[:count], kept

    def _is_default(self, name: str, value: Any) -> bool:
        if name not in self._defaults:
            return False
        default = self._defaults[name]
        # A method can tell equal values apart, such as 0 and False, or Decimal("1.0") and Decimal("1.00").
        return value is default or (
            type(value) is type(default) and bool(value == default) and repr(value) == repr(default)
        )

    def explain_refusal(self, error: BadRequestError) -> None:
        """Raises a better error if replicas have refused a call for an added parameter."""
        for version, signature in self._before.items():
            if str(error) == unfit_arguments_message(self._method, signature.names):
                missing = ", ".join(name for name in self._defaults if name not in signature.names)
                raise BadRequestError(
                    f"{self._method}() was refused: some nodes may still run earlier code, without "
                    f"{missing}. Pass only the default until the cluster has switched to version {version}, "
                    "which it does once all members have that code: see explain()"
                ) from None


def _check_marks(method: str, signature: Signature, versions: Mapping[str, int]) -> None:
    if not isinstance(versions, Mapping):
        raise TypeError(f'`added` of {method}() is {versions!r}: give each version, as in {{"coupon": 2}}')
    for name, version in versions.items():
        if (problem := _problem_of(signature.parameters.get(name), version)) is not None:
            raise TypeError(f"`added` of {method}() has {name!r}, {problem}")
    newest = 1
    for parameter in signature.parameters.values():
        version = versions.get(parameter.name, 1)
        if parameter.kind is Parameter.VAR_KEYWORD:
            raise TypeError(
                f"{method}() cannot have `added`, because earlier code accepts any name in "
                f"**{parameter.name}: pass the new argument only after run_version has run"
            )
        if parameter.kind is not Parameter.KEYWORD_ONLY and version < newest:
            raise TypeError(
                f"{method}() has an added parameter before {parameter.name}, so the positions of earlier "
                "calls would change: put it last, or make it keyword-only"
            )
        newest = max(newest, version)


def _problem_of(parameter: Parameter | None, version: object) -> str | None:
    if parameter is None:
        return "which is not one of its parameters"
    if type(version) is not int or version < 2:
        return f"whose version is {version!r}: give the version of the class that adds it, from 2"
    if parameter.default is Parameter.empty:
        return "which needs a default, because earlier calls lack it"
    try:
        hash(parameter.default)
    except TypeError:
        return f"whose default {parameter.default!r} is mutable: use a constant, such as None"
    return None
