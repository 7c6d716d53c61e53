"""Today's interfaces keep everything that a release has offered."""

import functools
import shutil
from pathlib import Path

import pytest

import facts
from describe import KINDS

FIRST, SECOND = "7544b96", "d300cc9"
FOLDERS = sorted(facts.RELEASES.glob("*/interfaces"))
# Nodes of the first release never serve together with later ones.
RECORDED = [
    file
    for folder in FOLDERS
    for file in sorted(folder.glob("*.txt"))
    if (folder.parent.name, file.stem) != (FIRST, "peer-protocol")
]
# Where the first two releases contradict each other, the second holds. No other release has exceptions.
CONTRADICTIONS = facts.read(facts.ROOT / "e2e/interfaces/contradictions.txt")


@functools.cache
def today(kind: str) -> set[str]:
    return set(KINDS[kind](facts.ROOT))


def name(file: Path) -> str:
    return f"{file.stem}-{file.parents[1].name}"


@pytest.mark.parametrize("file", RECORDED, ids=name)
def test_nothing_that_was_released_breaks(file: Path) -> None:
    if file.stem == "go" and not shutil.which("go"):
        pytest.skip("there is no Go")
    release = file.parents[1].name
    broken = facts.breaks(facts.read(file), today(file.stem))
    if release == FIRST:
        broken -= CONTRADICTIONS
    if broken:
        lines = "\n".join(f"  {line}" for line in sorted(broken))
        remedy = "Keep the old form beside the new one, and make additions optional."
        pytest.fail(f"This breaks programs written against {release} ({file.stem}):\n{lines}\n{remedy}", pytrace=False)


def test_each_exception_is_a_contradiction_between_the_first_two_releases() -> None:
    between = set()
    for first in (facts.RELEASES / FIRST / "interfaces").glob("*.txt"):
        second = facts.RELEASES / SECOND / "interfaces" / first.name
        between |= facts.breaks(facts.read(first), facts.read(second))
    assert CONTRADICTIONS - between == set()


def test_every_release_is_described_and_no_description_has_changed() -> None:
    releases = set((facts.RELEASES / "LIST").read_text().split())
    assert {folder.parent.name for folder in FOLDERS} == releases
    for folder in FOLDERS:
        assert facts.checksums(folder) == (folder / "SHA256SUMS").read_text(), f"restore {folder} from git"


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        ({"f", "f requires a", "f(b)"}, set()),
        ({"f"}, set()),
        ({"f", "g", "g requires a"}, set()),
        ({"f", "f requires b"}, {"new: f requires b"}),
        ({"g", "g requires a"}, {"gone: f"}),
    ],
)
def test_only_removals_and_new_demands_are_breaks(later: set[str], expected: set[str]) -> None:
    assert facts.breaks({"f", "f requires a"}, later) == expected
