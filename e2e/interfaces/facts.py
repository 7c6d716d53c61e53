"""Descriptions of interfaces, and what breaks one.

A description is a set of facts, one a line. Programs may rely on each fact, so a later build must keep it and may add
others. The exception is `SUBJECT requires X`, which is a demand on programs: a later build may drop it, but must not
add one to a subject that the release has.
"""

import hashlib
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "e2e/testdata/releases"
# In a release's folder: the cluster versions that its nodes support, one a line.
CLUSTER_VERSIONS = "cluster-versions.txt"
_REQUIRES = " requires "


def breaks(released: set[str], later: set[str]) -> set[str]:
    """Return the ways in which a later description breaks programs written against a released one."""
    gone = {f"gone: {fact}" for fact in released - later if _REQUIRES not in fact}
    demands = {fact for fact in later - released if _REQUIRES in fact}
    return gone | {f"new: {fact}" for fact in demands if fact.partition(_REQUIRES)[0] in released}


def read(path: Path) -> set[str]:
    """Return the lines of a file, without comments."""
    return {line for line in path.read_text().splitlines() if line and not line.startswith("#")}


def write(path: Path, facts: Iterable[str]) -> None:
    """Write facts in a fixed order."""
    path.write_text("".join(f"{fact}\n" for fact in sorted(set(facts))))


def checksums(folder: Path) -> str:
    """Return what `sha256sum *.txt` prints in a folder."""
    files = sorted(folder.glob("*.txt"))
    return "".join(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files)
