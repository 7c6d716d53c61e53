"""Describes the interfaces of a checkout and of its programs, which are in LOCKSTEP_BIN.

Invariant: the same code describes a release and today's build, so the wording of a fact must never change.
"""

from collections.abc import Callable, Iterable
from pathlib import Path

from describe import commands, errors, go_api, metrics, protos, python_api, rust_api, scenario, schemas

KINDS: dict[str, Callable[[Path], Iterable[str]]] = {
    "protos": protos.public,
    "peer-protocol": protos.peers,
    "errors": errors.reasons,
    "commands": commands.of_cluster,
    "operator-commands": commands.of_operator,
    "configuration": commands.configuration,
    "json": lambda source: scenario.run(source).output,
    "metrics": lambda source: metrics.of_node(source, scenario.run(source).scrape),
    "operator-metrics": metrics.of_operator,
    "crds": schemas.crds,
    "helm": schemas.helm,
    "go": go_api.describe,
    "python": python_api.describe,
    "rust": rust_api.describe,
}
