"""The Python package's public names and signatures.

Run as a script, it describes the `lockstep` that is on its path: a process of its own never gets an installed one.
"""

import dataclasses
import importlib
import inspect
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Unpack, get_args, get_origin, get_overloads, is_typeddict

_MODULES = ["lockstep", "lockstep.aio", "lockstep.errors", "lockstep.events"]
_PROTOCOLS = {"__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__next__", "__aiter__", "__anext__"}


def describe(source: Path) -> list[str]:
    """Describe the package of a checkout."""
    package = source / "clients/python/src"
    environment = os.environ | {"PYTHONPATH": str(package)}
    command = [sys.executable, "-B", "-P", __file__]
    return subprocess.check_output(command, env=environment, text=True, timeout=60).splitlines()


def _package() -> Iterator[str]:
    for module in map(importlib.import_module, _MODULES):
        for name in module.__all__:
            path, value = f"{module.__name__}.{name}", getattr(module, name)
            yield path
            if inspect.isclass(value):
                yield from _class(path, value)
            elif inspect.isfunction(value):
                yield from _function(path, value, skip=0)


def _class(path: str, kind: type) -> Iterator[str]:
    ours = [base for base in kind.__mro__ if base.__module__.startswith("lockstep")]
    if issubclass(kind, BaseException):
        yield from (f"{path} is a {base.__name__}" for base in kind.__mro__[1:-1])
    # Programs construct only data and errors; the client makes everything else.
    is_constructed = dataclasses.is_dataclass(kind) or issubclass(kind, BaseException)
    if is_constructed and inspect.isfunction(kind.__init__):
        yield from _function(path, kind.__init__, skip=1)
    for base in ours:
        for name, annotation in inspect.get_annotations(base).items():
            if _is_public(name):
                yield f"{path}.{name}: {_type(annotation)}"
        if "__init__" in vars(base) and not dataclasses.is_dataclass(base):
            assigned = re.findall(r"self\.([a-z]\w*)(?:: .*?)? = ", inspect.getsource(base.__init__))
            yield from (f"{path}.{name}" for name in assigned if _is_public(name))
    for name in {name for base in ours for name in vars(base) if not name.startswith("_") or name in _PROTOCOLS}:
        member = inspect.getattr_static(kind, name)
        if isinstance(member, property):
            yield f"{path}.{name}: {_type(inspect.signature(member.fget).return_annotation)}"
        elif inspect.isfunction(member) or isinstance(member, classmethod | staticmethod):
            yield f"{path}.{name}"
            yield from _function(f"{path}.{name}", getattr(kind, name), skip=int(inspect.isfunction(member)))


def _is_public(name: str) -> bool:
    # `inner` is the asyncio object behind a blocking one.
    return not name.startswith("_") and name != "inner"


def _function(path: str, function: Any, skip: int) -> Iterator[str]:
    for variant in get_overloads(function) or [function]:
        yield from _signature(path, variant, skip)


def _signature(path: str, function: Any, skip: int) -> Iterator[str]:
    signature = inspect.signature(function)
    awaited = "async " * (inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function))
    yield f"{path}() -> {awaited}{_type(signature.return_annotation)}"
    for position, parameter in enumerate(list(signature.parameters.values())[skip:], 1):
        kind, name = parameter.kind, parameter.name
        stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(kind, "")
        annotation = _type(parameter.annotation)
        # A parameter that also takes None or a timedelta still takes all that it did without.
        forms = {annotation, annotation.replace(" | timedelta", ""), *_without_timedeltas(parameter.annotation)}
        for accepted in forms | {form.removesuffix(" | None") for form in forms}:
            yield f"{path}({stars}{name}: {accepted})"
        if kind in {parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD}:
            yield f"{path}({name}) at position {position}"
        if kind == parameter.POSITIONAL_ONLY:
            yield f"{path} requires {name} by position"
        if parameter.default is not parameter.empty:
            yield f"{path}({name}={parameter.default!r})"
        elif not stars:
            yield f"{path} requires {name}"


def _without_timedeltas(annotation: object) -> Iterator[str]:
    """For an unpacked `TypedDict`, yield those of its module that differ only in taking no timedelta."""
    if get_origin(annotation) is not Unpack:
        return
    (wide,) = get_args(annotation)
    narrowed = {name: _type(kind).replace(" | timedelta", "") for name, kind in wide.__annotations__.items()}
    for other in filter(is_typeddict, vars(sys.modules[wide.__module__]).values()):
        keys = {name: _type(kind) for name, kind in other.__annotations__.items()}
        if keys == narrowed and other.__required_keys__ == wide.__required_keys__:
            yield _type(Unpack[other])


def _type(annotation: object) -> str:
    """Return an annotation without modules and quotes, which differ between Python versions and may move."""
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    text = re.sub(r"ForwardRef\('(.*?)'.*?\)", r"\1", text)
    text = re.sub(r"(?:\w+\.)+|['~]", "", text)
    # The notation of the recorded descriptions, which are never edited.
    text = re.sub(r"^Unpack\[(\w+)\]$", r"*<class \1>", text)
    return re.sub(r"^(Self|Literal\[.*\]) \| None$", r"Optional[\1]", text)


if __name__ == "__main__":
    print(*_package(), sep="\n")
