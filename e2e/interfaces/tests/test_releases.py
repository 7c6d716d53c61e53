"""Today's interfaces keep what the last release offered, unless the changelog says otherwise."""

import functools
import shutil

import pytest

import changelog
import facts
from describe import KINDS, commands

RELEASES = (facts.RELEASES / "LIST").read_text().split()
LAST = facts.RELEASES / RELEASES[-1] / "interfaces"


@functools.cache
def today(kind: str) -> set[str]:
    return set(KINDS[kind](facts.ROOT))


def fail(what: str, broken: set[str], remedy: str) -> None:
    lines = "\n".join(f"  {line}" for line in sorted(broken))
    pytest.fail(f"This breaks {what}:\n{lines}\n{remedy}", pytrace=False)


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "crds"])
def test_the_changelog_announces_every_break_of_the_last_release(kind: str) -> None:
    if kind == "go" and not shutil.which("go"):
        pytest.skip("there is no Go")
    promised = facts.read(LAST / f"{kind}.txt")
    if kind == "peer-protocol" and facts.read(LAST / facts.CLUSTER_VERSIONS).isdisjoint(commands.cluster_versions()):
        # Its nodes never serve together with this build's.
        promised = set()
    listed = changelog.names((facts.ROOT / "CHANGELOG.md").read_text())
    broken = changelog.unannounced(kind, facts.breaks(promised, today(kind)), today(kind), listed)
    if broken:
        names = ", ".join(sorted({f"`{changelog.name_of(kind, line.partition(': ')[2])}`" for line in broken}))
        remedy = f'Keep the old form, or list these under "Before you upgrade" in CHANGELOG.md: {names}'
        fail(f"programs written against {RELEASES[-1]} ({kind})", broken, remedy)


@pytest.mark.parametrize("release", RELEASES)
def test_resources_that_any_release_stored_stay_valid(release: str) -> None:
    broken = facts.breaks(facts.read(facts.RELEASES / release / "interfaces/crds.txt"), today("crds"))
    if broken:
        fail(f"resources of {release}", broken, "Keep the old form beside the new one, and make additions optional.")


def test_every_release_is_described_and_no_description_has_changed() -> None:
    folders = list(facts.RELEASES.glob("*/interfaces"))
    assert {folder.parent.name for folder in folders} == set(RELEASES)
    for folder in folders:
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
