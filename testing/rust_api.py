#!/usr/bin/env python3
"""Checks that Rust programs written for the last release still compile, whatever the version number says.

    testing/rust_api.py            compares the public API with testing/rust_api.txt
    testing/rust_api.py --record   makes the present API the released one

The API is a table of facts that programs can rely on, read from rustdoc's JSON: paths, signatures, fields,
implemented traits, and the complete members of whatever can be matched, constructed or implemented. Every
released fact must hold. Types may move, or be renamed if an alias remains. New types must be extensible.
The same run of rustdoc fails on any warning, such as a broken link.

cargo-semver-checks takes longer to compile than this project. Unlike it, this check also rejects a signature
that has only become more general: then edit its line. Bounds on `impl` blocks are not compared.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
RELEASED = ROOT / "testing/rust_api.txt"
CRATES = ["raft-client", "raft-core", "raft-etcd", "raft-fork", "raft-node", "raft-platform", "raft-sim"]
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# Keys of the JSON that callers do not depend on, and keys whose name is part of a signature.
IGNORED = {"const", "expr", "has_body", "is_const", "value"}
NAMED = {
    "array",
    "dyn_trait",
    "impl_trait",
    "is_async",
    "is_unsafe",
    "output",
    "raw_pointer",
    "slice",
    "tuple",
}
Json = dict[str, Any]
Facts = dict[str, str]


def kind_of(item: Json) -> tuple[str, Any]:
    return next(iter(item["inner"].items()))


class Api:
    """The public items of some crates."""

    def __init__(self, crates: list[Json], released: Facts) -> None:
        paths = (key.partition(" ")[0].split("::") for key in released)
        self.released_paths = {"::".join(path[: end + 1]) for path in paths for end in range(len(path))}
        self.defined = {
            (*path["path"], path["kind"]): (crate, crate["index"][number])
            for crate in crates
            for number, path in crate["paths"].items()
            if path["crate_id"] == 0 and number in crate["index"]
        }
        self.paths: dict[int, list[str]] = {}
        self.items: dict[int, tuple[Json, Json]] = {}
        self.facts: Facts = {}
        self.foreign_traits: dict[int, list[tuple[Json, Json]]] = {}
        for crate in crates:
            self.collect_foreign_traits(crate)
            root = crate["index"][str(crate["root"])]
            self.visit(crate, root, root["name"])
        for paths in self.paths.values():
            # An item is described under the path that the release used for it.
            paths.sort(key=lambda path: (f"{path} is" not in released, len(path), path))
        for key, (crate, item) in self.items.items():
            first, *others = self.paths[key]
            self.facts |= {f"{other} reexports": first for other in others}
            self.facts |= self.describe(crate, item, first)

    def find(self, crate: Json, number: int) -> tuple[Json, Json] | None:
        if item := crate["index"].get(str(number)):
            return crate, item
        path = crate["paths"].get(str(number))
        return self.defined.get((*path["path"], path["kind"])) if path else None

    def collect_foreign_traits(self, crate: Json) -> None:
        """Records the traits that a crate implements for types of the other crates."""
        for item in crate["index"].values():
            block = item["inner"].get("impl")
            if not block or not block["trait"] or block["blanket_impl"]:
                continue
            target = block["for"].get("resolved_path")
            if target and (found := self.find(crate, target["id"])) and found[0] is not crate:
                self.foreign_traits.setdefault(id(found[1]), []).append((crate, block["trait"]))

    def is_internal(self, item: Json, path: str) -> bool:
        """Hidden items are not part of the API, unless they were released."""
        return path not in self.released_paths and "doc(hidden)" in str(item["attrs"])

    def visit(self, crate: Json, item: Json, path: str) -> None:
        if self.is_internal(item, path):
            return
        kind, inner = kind_of(item)
        target = inner["type"].get("resolved_path") if kind == "type_alias" else None
        if target and not target["args"] and (found := self.find(crate, target["id"])):
            self.visit(*found, path)
        elif kind != "module":
            self.paths.setdefault(id(item), []).append(path)
            self.items[id(item)] = crate, item
        else:
            for child in members(crate, inner["items"]):
                use = child["inner"].get("use")
                if use is None:
                    self.visit(crate, child, f"{path}::{child['name']}")
                elif self.is_internal(child, f"{path}::{use['name']}"):
                    continue
                elif found := self.find(crate, use["id"]):
                    self.visit(*found, path if use["is_glob"] else f"{path}::{use['name']}")
                else:
                    self.facts[f"{path}::{use['name']} reexports"] = use["source"].rpartition("::")[2]

    def text(self, crate: Json, value: Any) -> str:
        """Renders a type or signature without rustdoc's ids and the names of parameters."""
        match value:
            case list():
                return ", ".join(filter(None, (self.text(crate, part) for part in value)))
            case {"id": number, "path": path, "args": arguments}:
                found = self.find(crate, number)
                known = self.paths.get(id(found[1])) if found else None
                name = known[0] if known else crate["paths"].get(str(number), {"path": [path]})["path"][-1]
                return f"{name.rpartition('::')[2]}<{self.text(crate, arguments)}>".removesuffix("<>")
            case {"inputs": inputs, "output": output, "is_c_variadic": _}:
                types = self.text(crate, [kind for _, kind in inputs])
                return f"({types}) -> {self.text(crate, output) or '()'}"
            case {"borrowed_ref": to}:
                lifetime = "'static " * (to["lifetime"] == "'static")
                return f"&{lifetime}{'mut ' * to['is_mutable']}{self.text(crate, to['type'])}"
            case {"kind": {"type": {"is_synthetic": True}}} | None | False | "none" | "Rust":
                return ""
            case dict():
                parts = {key: self.text(crate, part) for key, part in value.items() if key not in IGNORED}
                named = (
                    f"{k}({part})" if k in NAMED else part
                    for k, part in parts.items()
                    if part or k == "tuple"
                )
                return " ".join(named)
        return str(value)

    def describe(self, crate: Json, item: Json, path: str) -> Iterator[tuple[str, str]]:
        kind, inner = kind_of(item)
        if kind not in ("struct", "enum", "variant", "trait"):
            # A field and a method may have the same name.
            yield (
                f"{path} {'holds' if kind == 'struct_field' else 'is'}",
                self.text(crate, inner) if kind != "macro" else kind,
            )
            if kind == "function" and inner["header"]["is_const"]:
                yield f"{path} allows", "const"
            return
        yield f"{path} is", f"{kind} {self.text(crate, [inner.get('generics'), inner.get('bounds')])}".strip()
        numbers, is_complete = children(kind, inner)
        parts = members(crate, numbers)
        if kind == "trait":
            yield f"{path} requires", " | ".join(sorted(part["name"] for part in parts if is_required(part)))
            if inner["is_dyn_compatible"]:
                yield f"{path} allows", "dyn"
        elif is_complete and "non_exhaustive" not in item["attrs"]:
            names = [part["name"] for part in parts]
            # The order of variants decides their discriminants.
            yield f"{path} has exactly", " | ".join(names if kind == "enum" else sorted(names))
        blocks = [block["inner"]["impl"] for block in members(crate, inner.get("impls", []))]
        parts += [part for block in blocks if not block["trait"] for part in members(crate, block["items"])]
        traits = {self.text(crate, b["trait"]) for b in blocks if not (b["blanket_impl"] or b["is_negative"])}
        traits |= {self.text(*trait) for trait in self.foreign_traits.get(id(item), [])}
        if traits:
            yield f"{path} implements", " | ".join(sorted(traits - UNSTABLE_TRAITS - {""}))
        for part in parts:
            if not self.is_internal(part, member := f"{path}::{part['name']}"):
                yield from self.describe(crate, part, member)


def members(crate: Json, numbers: Iterable[int | None]) -> list[Json]:
    return [crate["index"][str(number)] for number in numbers if str(number) in crate["index"]]


def children(kind: str, inner: Json) -> tuple[list[int | None], bool]:
    """Returns the variants, fields or items, and whether all of them are public."""
    if kind in ("enum", "trait"):
        return inner["variants" if kind == "enum" else "items"], not inner.get("has_stripped_variants")
    match inner["kind"]:
        case {"tuple": fields}:
            return fields, None not in fields
        case {"plain": named} | {"struct": named}:
            return named["fields"], not named["has_stripped_fields"]
    return [], True


def is_required(item: Json) -> bool:
    kind, inner = kind_of(item)
    return not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]


def problems(released: Facts, present: Facts) -> Iterator[str]:
    for key, old in released.items():
        new = present.get(key)
        if new is None:
            yield f"no longer true: {key} {old}"
        elif key.endswith(" implements"):
            if lost := set(old.split(" | ")) - set(new.split(" | ")):
                yield f"no longer true: {key} {', '.join(sorted(lost))}"
        elif new != old:
            yield f"changed: {key}\n    released: {old}\n    now:      {new}"
    for key, names in present.items():
        path = key.removesuffix(" has exactly")
        # Unit structs and newtypes do not grow.
        is_new = path != key and f"{path} is" not in released and names not in ("", "0")
        if is_new and present[f"{path} is"] != "variant":
            yield f"new type without #[non_exhaustive]: {path}"


def document() -> list[Json]:
    # JSON output is unstable. If cargo itself saw the variable, it would compile the dependencies again.
    target = ROOT / "target"
    target.mkdir(exist_ok=True)
    rustdoc = target / "rustdoc-json"
    rustdoc.write_text(
        '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"'
        " -Zunstable-options --output-format=json --document-hidden-items --deny=warnings\n"
    )
    rustdoc.chmod(0o755)
    files = [target / f"doc/{crate.replace('-', '_')}.json" for crate in CRATES]
    for file in files:
        # Cargo skips a crate whose HTML is current.
        (file.with_suffix("") / "index.html").unlink(missing_ok=True)
        file.unlink(missing_ok=True)
    command = ["cargo", "doc", "--quiet", "--locked", "--no-deps", "--lib", f"--target-dir={target}"]
    command += ["--keep-going", "--profile=quick", *(f"--package={crate}" for crate in CRATES)]
    documented = subprocess.run(command, cwd=ROOT, env={**os.environ, "RUSTDOC": str(rustdoc)}, check=False)
    if documented.returncode != 0:
        raise SystemExit(
            "cargo doc has failed: correct the errors above. Rustdoc's warnings count as errors."
        )
    return [json.loads(file.read_text()) for file in files]


def main() -> None:
    if sys.argv[1:] not in ([], ["--record"]):
        raise SystemExit(__doc__)
    lines = (line.partition(" =") for line in RELEASED.read_text().splitlines())
    released = {key: value.strip() for key, _, value in lines}
    # A new record also starts from the old one, so that it keeps the released items that are now hidden.
    facts = Api(document(), released).facts
    if found := list(problems(released, facts)):
        advice = "Keep the released Rust API as it is, and extend it through new types or methods."
        raise SystemExit("\n".join([*found, advice]))
    if sys.argv[1:]:
        RELEASED.write_text("".join(f"{key} = {facts[key]}".rstrip() + "\n" for key in sorted(facts)))


if __name__ == "__main__":
    main()
