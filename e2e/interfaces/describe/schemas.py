"""The schemas of the CRDs and of the Helm chart's values."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

Schema = dict[str, Any]


def crds(source: Path) -> Iterator[str]:
    """Describe each served version of each CRD."""
    for file in (source / "crds").glob("*.yaml"):
        spec = yaml.safe_load(file.read_text())["spec"]
        names = spec["names"]
        for version in spec["versions"]:
            if not version["served"]:
                continue
            kind = f"{names['kind']}/{version['name']}"
            yield f"{kind} is {spec['scope']} in {spec['group']}"
            yield from (f"{kind} is called {name}" for name in [names["plural"], *names.get("shortNames", [])])
            yield from (f"{kind} has subresource {name}" for name in version.get("subresources", {}))
            yield from _schema(kind, version["schema"]["openAPIV3Schema"], {})


def helm(source: Path) -> Iterator[str]:
    """Describe the values that the chart accepts, and the defaults' keys, which its schema does not all list."""
    chart = source / "charts/lockstep"
    schema = json.loads((chart / "values.schema.json").read_text())
    yield from _schema("values", schema, schema.get("definitions", {}))
    yield from _keys("values", yaml.safe_load((chart / "values.yaml").read_text()))


def _keys(path: str, value: object) -> Iterator[str]:
    yield path
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _keys(f"{path}.{key}", inner)


def _schema(path: str, schema: Schema, definitions: dict[str, Schema]) -> Iterator[str]:
    if "$ref" in schema:
        schema = definitions[schema["$ref"].removeprefix("#/definitions/")]
    yield path
    types = schema.get("type", [])
    if schema.get("x-kubernetes-int-or-string"):
        types = ["integer", "string"]
    yield from (f"{path}: {name}" for name in ([types] if isinstance(types, str) else types))
    if "enum" in schema:
        yield f"{path} requires one of a list"
        yield from (f"{path} allows {json.dumps(value)}" for value in schema["enum"])
    if schema.get("x-kubernetes-preserve-unknown-fields"):
        yield f"{path} keeps unknown fields"
    properties = schema.get("properties", {})
    # The API server fills in defaults before it validates.
    required = (name for name in schema.get("required", []) if "default" not in properties.get(name, {}))
    yield from (f"{path} requires {name}" for name in required)
    for name, inner in properties.items():
        yield from _schema(f"{path}.{name}", inner, definitions)
    for key, suffix in [("items", "[]"), ("additionalProperties", ".*")]:
        if isinstance(schema.get(key), dict):
            yield from _schema(path + suffix, schema[key], definitions)
