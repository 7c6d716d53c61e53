"""Record the interfaces of a release in e2e/testdata/releases/COMMIT/interfaces. LOCKSTEP_BIN has its programs.

Of earlier releases only the CRDs are compared from then on, so their other descriptions are deleted.
"""

import argparse
from pathlib import Path

import facts
from describe import KINDS, commands


def main() -> None:
    """Describe everything before anything is written, so that a failure leaves no partial record."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the release's short commit id")
    parser.add_argument("--source", type=Path, default=facts.ROOT, help="its checkout (default: this one)")
    arguments = parser.parse_args()
    if not arguments.commit.isalnum():
        parser.error("name the release by its short commit id")
    folder = facts.RELEASES / arguments.commit / "interfaces"
    if folder.exists():
        parser.error(f"{folder} exists, and a release is recorded only once")
    described = {kind: set(describe(arguments.source.resolve())) for kind, describe in KINDS.items()}
    versions = commands.cluster_versions()
    for earlier in facts.RELEASES.glob("*/interfaces"):
        for file in set(earlier.glob("*.txt")) - {earlier / "crds.txt"}:
            file.unlink()
        (earlier / "SHA256SUMS").write_text(facts.checksums(earlier))
    folder.mkdir(parents=True)
    facts.write(folder / facts.CLUSTER_VERSIONS, versions)
    for kind, found in described.items():
        facts.write(folder / f"{kind}.txt", found)
        print(f"{kind}: {len(found)} facts")
    (folder / "SHA256SUMS").write_text(facts.checksums(folder))


if __name__ == "__main__":
    main()
