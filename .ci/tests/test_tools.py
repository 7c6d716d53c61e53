"""The scripts that check or install tools, with stand-ins for those and for the network."""

import hashlib
import platform
import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


def run(folder: Path, script: Path, *arguments: str, **stand_ins: str) -> subprocess.CompletedProcess[str]:
    """Run it with these programs, each a line of shell, before the system's. They note their calls in `calls`."""
    (folder / "bin").mkdir(exist_ok=True)
    (folder / "calls").write_text("")
    for name, line in stand_ins.items():
        (folder / "bin" / name).write_text(f'#!/bin/sh\necho "{name} $*" >>"$HOME/calls"\n{line}\n')
        (folder / "bin" / name).chmod(0o755)
    environment = {"PATH": f"{folder}/bin:/usr/bin:/bin", "HOME": str(folder), "INOTIFY_LIMITS": str(folder)}
    return subprocess.run([script, *arguments], env=environment, capture_output=True, text=True, check=False)


def kind_up(folder: Path, version: str, *, create: int) -> subprocess.CompletedProcess[str]:
    kind = f'case $1 in version) echo "kind v{version} go1.22 linux/amd64" ;; create) exit {create} ;; esac'
    result = run(folder, ROOT / "docker/kind-up", kind=kind, docker="echo 28.0.0", kubectl=":")
    assert "docker build" not in (folder / "calls").read_text()
    return result


def test_kind_up_refuses_an_old_kind_before_it_builds(tmp_path: Path) -> None:
    result = kind_up(tmp_path, "0.22.0", create=0)
    assert (result.returncode, result.stderr.split(":")[0]) == (1, "kind 0.22.0 is too old")


@pytest.mark.parametrize("version", ["0.23.0", "1.0.0"])
def test_kind_up_names_low_limits_and_creates_its_cluster_before_it_builds(tmp_path: Path, version: str) -> None:
    (tmp_path / "max_user_instances").write_text("128\n")
    (tmp_path / "max_user_watches").write_text("524288\n")
    result = kind_up(tmp_path, version, create=7)
    assert (result.returncode, re.findall("sysctl (.*)", result.stderr)) == (7, ["fs.inotify.max_user_instances=512"])


@pytest.mark.skipif((platform.system(), platform.machine()) != ("Linux", "x86_64"), reason="only its checksum is known")
@pytest.mark.parametrize(("served", "code", "installed"), [("genuine", 0, ["micromamba"]), ("forged", 1, [])])
def test_setup_installs_micromamba_only_with_its_checksum(
    tmp_path: Path, served: str, code: int, installed: list[str]
) -> None:
    shutil.copytree(ROOT / ".config", tmp_path / ".config")
    (tmp_path / ".ci").mkdir()
    setup = Path(shutil.copy(ROOT / ".ci/setup.sh", tmp_path / ".ci"))
    setup.write_text(re.sub("[0-9a-f]{64}", hashlib.sha256(b"genuine").hexdigest(), setup.read_text()))
    curl = f'while [ "$1" != --output ]; do shift; done; printf {served} >"$2"'
    result = run(tmp_path, setup, "micromamba", curl=curl)
    files = [path.name for path in (tmp_path / ".cache").rglob("*") if path.is_file()]
    assert (result.returncode, files) == (code, installed)


def test_setup_compiles_the_missing_tools_of_cargo(tmp_path: Path) -> None:
    cargo = 'case $1 in deny) echo "cargo-deny 99.0.0" ;; nextest) exit 101 ;; esac'
    assert run(tmp_path, ROOT / ".ci/setup.sh", "nextest", "deny", cargo=cargo).returncode == 0
    assert re.findall(r"^cargo install .* (\S+)@", (tmp_path / "calls").read_text(), re.M) == ["cargo-nextest"]


@pytest.mark.parametrize(
    ("version", "complaint"),
    [
        ("1.27.5", ""),
        ("1.100", ""),
        ("1.9.7", "setup: install Go 1.27 or later (found: 1.9.7), see https://go.dev/dl/\n"),
    ],
)
def test_setup_names_a_language_that_is_too_old(tmp_path: Path, version: str, complaint: str) -> None:
    result = run(tmp_path, ROOT / ".ci/setup.sh", "go", go=f"echo go version go{version} linux/amd64")
    assert (result.returncode != 0, result.stderr) == (bool(complaint), complaint)
