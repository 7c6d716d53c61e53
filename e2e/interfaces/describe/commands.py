"""Commands, options and settings, from what the programs print."""

import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from cluster import program

_LIMIT = 30
_SECTION = re.compile(r"^(\w[\w ]*):\n((?:(?: .*)?\n)*)", re.MULTILINE)
# An argument or option, and the more deeply indented lines that describe it.
_ENTRY = re.compile(r"^ {2,6}([-<\[].*?)(?: {2,}(.*))?\n((?:(?: {7}.*)?\n)*)", re.MULTILINE)
_OPTION = re.compile(r"(?:(-\w)(?:, )?)?(--[\w-]+)?(.*)")


def of_cluster(_source: Path) -> Iterator[str]:
    """Describe lockstepctl and lockstep-node."""
    yield from _program("lockstepctl")
    yield from _program("lockstep-node")


def of_operator(_source: Path) -> Iterator[str]:
    """Describe the operator and the kubectl plugin."""
    yield from _program("lockstep-operator")
    yield from _program("kubectl-lockstep")


def cluster_versions() -> set[str]:
    """Return the cluster versions that the node supports."""
    printed = json.loads(_run("lockstep-node", "version").stdout)
    return {str(version) for version in range(printed["min_cluster_version"], printed["max_cluster_version"] + 1)}


def configuration(source: Path) -> Iterator[str]:
    """Describe the node's keys, which it lists when it refuses an unknown one, and those that are variables too."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "node.toml"
        file.write_text("no_such_key = 1\n")
        refusal = _run("lockstep-node", "serve", "--config", str(file)).stderr
    _, found, keys = refusal.partition("expected `one of")
    assert found, f"the node's refusal does not list its keys: {refusal}"
    yield from re.findall(r"`(\w+)`", keys.splitlines()[0])
    declared = re.findall(r'^    (\w+)\["', (source / "node/src/process/config/raw.rs").read_text(), re.MULTILINE)
    yield from (f"{key} env LOCKSTEP_{key.upper()}" for key in declared)


def _run(name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    # The help shows the values of variables.
    environment = {"PATH": os.environ["PATH"]}
    command = [str(program(name)), *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=_LIMIT, check=False)


def _help(path: tuple[str, ...]) -> str:
    result = _run(*path, "--help")
    assert result.returncode == 0, f"{' '.join(path)} --help: {result.stderr}"
    return result.stdout


def _subcommands(text: str) -> list[str]:
    listed = dict(_SECTION.findall(text)).get("Commands", "")
    return [name for name in re.findall(r"^  ([\w-]+)", listed, re.MULTILINE) if name != "help"]


def _program(name: str) -> Iterator[str]:
    commands = dict(_walk((name,)))
    everywhere = set.intersection(*commands.values())
    yield from (f"{name} * {fact}" for fact in everywhere)
    for command, facts in commands.items():
        yield command
        yield from (f"{command} {fact}" for fact in facts - everywhere)


def _walk(path: tuple[str, ...]) -> Iterator[tuple[str, set[str]]]:
    text = _help(path)
    yield " ".join(path), set(_parameters(text))
    for name in _subcommands(text):
        yield from _walk((*path, name))


def _parameters(text: str) -> Iterator[str]:
    usage = text.partition("Usage: ")[2].partition("\n")[0]
    yield from (f"requires {option}" for option in re.findall(r"(?<![\[\w-])--\w[\w-]*", usage))
    for heading, section in _SECTION.findall(text):
        if heading == "Commands":
            continue
        for position, (head, *lines) in enumerate(_ENTRY.findall(section), 1):
            if head.startswith("-"):
                short, long, value = _OPTION.findall(head)[0]
                name = long or short
                yield name + re.sub(r"<.*?>", "VALUE", value)
                if short and long:
                    yield f"{name} short {short}"
            else:
                name = f"argument {position}"
                yield name
                if head.endswith("..."):
                    yield f"{name} repeats"
                if head.startswith("<"):
                    yield f"requires {name}"
            yield from (f"{name} {detail}" for detail in _details("\n".join(lines)))


def _details(text: str) -> Iterator[str]:
    yield from (f"env {name}" for name in re.findall(r"\[env: (\w+)", text))
    for values in re.findall(r"\[possible values: (.*?)\]", text):
        yield from (f"allows {value}" for value in values.split(", "))
    listed = text.partition("Possible values:")[2]
    yield from (f"allows {value}" for value in re.findall(r"^ +- ([\w-]+)", listed, re.MULTILINE))
