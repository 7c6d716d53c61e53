"""Which files cargo takes for compiled when another checkout takes over its target directory."""

import os
import shutil
import subprocess
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[1] / "share-build"


def checkout(root, modified, files):
    (root / ".ci").mkdir(parents=True)
    shutil.copy(SCRIPT, root / ".ci")
    for name, content in files.items():
        (root / name).write_text(content)
        os.utime(root / name, (modified, modified))
    subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)
    return root


def take_over(root, target):
    subprocess.run([root / ".ci/share-build", target], check=True)
    return {file.name: file.stat().st_mtime for file in root.glob("*.rs")}


def test_only_files_that_differ_count_as_changed(tmp_path):
    target = tmp_path / "target"
    first = checkout(tmp_path / "first", 2000, {"same.rs": "a", "edited.rs": "b"})
    second = checkout(tmp_path / "second one", 1000, {"same.rs": "a", "edited.rs": "c", "new.rs": "d"})
    assert take_over(first, target) == {"same.rs": 2000, "edited.rs": 2000}
    built = (target / "checkout").stat().st_mtime

    times = take_over(second, target)
    assert times["same.rs"] == 2000
    assert min(times["edited.rs"], times["new.rs"]) >= built
    assert take_over(second, target) == times

    shutil.rmtree(second)
    assert min(take_over(first, target).values()) >= built
