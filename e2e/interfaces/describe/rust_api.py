"""The Rust SDK's public interface, with the model's types that it re-exports, from rustdoc's JSON.

Types are named without their modules, so moving one changes no fact. `literal T` says that programs can write all
fields of T in an expression or pattern, and `match T` that they can name all its variants. Either breaks if one
is added.
"""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import program

from describe.rust_types import Json, function, generics, path_of, tag, type_of

_SDK = "lockstep_client"
_CRATES = [_SDK, "lockstep_model"]
# Unstable, so no program names them; which of them rustdoc lists depends on its version.
_IGNORED_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# A cold run checks the SDK's dependencies.
_LIMIT = 900


def describe(source: Path) -> Iterator[str]:
    """Describe the SDK of a checkout."""
    # Apart from the build's files, which these variables would make stale.
    target = Path(os.environ.get("CARGO_TARGET_DIR") or program("lockstepctl").parents[1]) / "interfaces"
    environment = os.environ | {
        "CARGO_TARGET_DIR": str(target),
        # The JSON is unstable, and this lets a stable toolchain write it for these crates.
        "RUSTC_BOOTSTRAP": ",".join(_CRATES),
        "RUSTDOCFLAGS": "-Z unstable-options --output-format json --cap-lints allow",
    }
    packages = [f"--package={crate.replace('_', '-')}" for crate in _CRATES]
    files = {crate: target / f"doc/{crate}.json" for crate in _CRATES}
    for file in files.values():
        file.unlink(missing_ok=True)
    command = ["cargo", "doc", "--quiet", "--locked", "--no-deps", "--lib", *packages]
    subprocess.run(command, cwd=source, env=environment, check=True, timeout=_LIMIT)
    crates = {crate: json.loads(file.read_text()) for crate, file in files.items()}
    return _Crate(crates, _SDK).children("", crates[_SDK]["root"])


class _Crate:
    def __init__(self, crates: dict[str, Json], name: str) -> None:
        self._crates = crates
        self._json = crates[name]

    def _get(self, number: int) -> Json:
        return self._json["index"][str(number)]

    def children(self, prefix: str, module: int) -> Iterator[str]:
        for number in self._get(module)["inner"]["module"]["items"]:
            item = self._get(number)
            if "use" in item["inner"]:
                use = item["inner"]["use"]
                assert not use["is_glob"], f"name what `pub use {use['source']}::*` exports"
                yield from self._item(prefix + use["name"], use["id"])
            else:
                yield from self._item(prefix + item["name"], number)

    def _item(self, name: str, number: int) -> Iterator[str]:
        if str(number) not in self._json["index"]:
            yield from self._foreign(name, self._json["paths"][str(number)])
            return
        item = self._get(number)
        kind, inner = tag(item["inner"])
        if kind == "module":
            yield from self.children(f"{name}::", number)
        elif kind in {"struct", "enum"}:
            yield f"{kind} {name}{generics(inner['generics'])}"
            yield from self._fields(name, item) if kind == "struct" else self._variants(name, item)
            for block in inner["impls"]:
                yield from self._impl(name, self._get(block)["inner"]["impl"])
        elif kind == "function":
            yield f"fn {name}{function(inner)}"
            if inner["header"]["is_const"]:
                yield f"fn {name} is const"
        elif kind in {"constant", "assoc_const", "type_alias"}:
            yield f"{'type' if kind == 'type_alias' else 'const'} {name}: {type_of(inner['type'])}"
        else:
            raise NotImplementedError(f"{name} is a {kind}: say here what programs can rely on in one")

    def _foreign(self, name: str, summary: Json) -> Iterator[str]:
        crate = summary["path"][0]
        assert crate in self._crates, f"{name} is re-exported from {crate}: add that crate to _CRATES"
        other = _Crate(self._crates, crate)
        (number,) = (
            int(number)
            for number, found in other._json["paths"].items()
            if (found["path"], found["kind"]) == (summary["path"], summary["kind"])
        )
        return other._item(name, number)

    def _variants(self, name: str, item: Json) -> Iterator[str]:
        inner = item["inner"]["enum"]
        is_closed = _is_exhaustive(item) and not inner["has_stripped_variants"]
        if is_closed:
            yield f"match {name}"
        for variant in map(self._get, inner["variants"]):
            yield f"variant {name}::{variant['name']}"
            yield from self._fields(f"{name}::{variant['name']}", variant)
            if is_closed:
                yield f"match {name} requires {variant['name']}"

    def _fields(self, name: str, item: Json) -> Iterator[str]:
        shape, inner = tag(tag(item["inner"])[1]["kind"])
        if inner is None:
            numbers, has_private = [], False
        elif shape == "tuple":
            numbers, has_private = [number for number in inner if number is not None], None in inner
        else:
            numbers, has_private = inner["fields"], inner["has_stripped_fields"]
        is_closed = _is_exhaustive(item) and not has_private
        if is_closed:
            yield f"literal {name}"
        for field in map(self._get, numbers):
            yield f"field {name}.{field['name']}: {type_of(field['inner']['struct_field'])}"
            if is_closed:
                yield f"literal {name} requires {field['name']}"

    def _impl(self, name: str, block: Json) -> Iterator[str]:
        if block["blanket_impl"] or block["is_negative"]:
            return
        if not (trait := block["trait"]):
            for number in block["items"]:
                yield from self._item(f"{name}::{self._get(number)['name']}", number)
            return
        # The model's own traits are not re-exported.
        if path_of(trait) in _IGNORED_TRAITS or self._json["paths"][str(trait["id"])]["path"][0] in _CRATES[1:]:
            return
        head = f"impl {path_of(trait)} for {type_of(block['for'])}"
        yield head
        for item in map(self._get, block["items"]):
            if associated := item["inner"].get("assoc_type"):
                yield f"{head} has {item['name']} = {type_of(associated['type'])}"


def _is_exhaustive(item: dict[str, Any]) -> bool:
    return "non_exhaustive" not in item["attrs"]
