"""Writes the types and signatures of rustdoc's JSON as Rust, without modules and parameter names."""

from typing import Any

Json = dict[str, Any]


def tag(value: Json | str) -> tuple[str, Any]:
    """Return the name and the content of an enum's variant."""
    if isinstance(value, str):
        return value, None
    ((name, inner),) = value.items()
    return name, inner


def function(inner: Json) -> str:
    """Return what follows a function's name."""
    inputs = ", ".join(type_of(kind) for _, kind in inner["sig"]["inputs"])
    output = "async " * inner["header"]["is_async"] + type_of(inner["sig"]["output"])
    return f"{generics(inner['generics'])}({inputs}) -> {output}"


def generics(inner: Json) -> str:
    """Return type parameters with their bounds, wherever these are written."""
    bounds = {
        parameter["name"]: list(kind["bounds"])
        for parameter in inner["params"]
        if (kind := parameter["kind"].get("type")) and not kind["is_synthetic"]
    }
    for predicate in inner["where_predicates"]:
        if bound := predicate.get("bound_predicate"):
            bounds.setdefault(type_of(bound["type"]), []).extend(bound["bounds"])
    parts = [f"{name}: {_bounds(found)}" if found else name for name, found in bounds.items()]
    return f"<{', '.join(parts)}>" if parts else ""


def path_of(path: Json) -> str:
    """Return the name of a type or trait, with its arguments."""
    name = path["path"].rpartition("::")[2]
    if not path["args"]:
        return name
    kind, inner = tag(path["args"])
    if kind == "parenthesized":
        return f"{name}({', '.join(map(type_of, inner['inputs']))}) -> {type_of(inner['output'])}"
    parts = [type_of(argument["type"]) for argument in inner["args"] if "type" in argument]
    parts += [f"{one['name']} = {type_of(one['binding']['equality']['type'])}" for one in inner["constraints"]]
    return f"{name}<{', '.join(parts)}>" if parts else name


def type_of(value: Json | None) -> str:
    """Return a type."""
    kind, inner = tag(value or {"tuple": []})
    match kind:
        case "primitive" | "generic":
            text = inner
        case "resolved_path":
            text = path_of(inner)
        case "borrowed_ref":
            text = "&" + "'static " * (inner["lifetime"] == "'static") + "mut " * inner["is_mutable"]
            text += type_of(inner["type"])
        case "tuple":
            text = f"({', '.join(map(type_of, inner))})"
        case "slice":
            text = f"[{type_of(inner)}]"
        case "array":
            text = f"[{type_of(inner['type'])}; {inner['len']}]"
        case "impl_trait":
            text = f"impl {_bounds(inner)}"
        case "dyn_trait":
            text = "dyn " + " + ".join(sorted(path_of(one["trait"]) for one in inner["traits"]))
        case "qualified_path":
            text = f"{type_of(inner['self_type'])}::{inner['name']}"
        case _:
            raise NotImplementedError(f"rustdoc has a kind of type that is not written here: {value}")
    return text


def _bounds(bounds: list[Json]) -> str:
    parts = []
    for kind, inner in map(tag, bounds):
        if kind == "trait_bound":
            parts.append("?" * (inner["modifier"] == "maybe") + path_of(inner["trait"]))
        elif kind == "outlives":
            parts.append(inner)
    return " + ".join(sorted(parts))
