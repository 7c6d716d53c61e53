"""`make test`, `ci`, `ci-full` and `ci-release` leave nothing out unnoticed, and compile no dependency twice."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
LISTS = ("--list", "--list-full", "--list-release")
PASSED = '<testcase name="named" classname="c">\n<system-out>test named ... ok\n</system-out>\n</testcase>'
FAILED = '<testcase name="broken" classname="c">\n<failure type="exit">skipped: no</failure>\n</testcase>'
SKIPPED = '<testcase name="mounts" classname="c">\n<system-err>skipped: no root\n</system-err>\n</testcase>'
CARGO = """#!/bin/sh
if [ "$1" = test ]; then echo "test lib.rs - (line 1) ... $DOCTEST"; exit; fi
mkdir -p target/nextest/quick
[ -z "$REPORT" ] || echo "$REPORT" >target/nextest/quick/junit.xml
exit "$CODE"
"""


def output(*command: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "ASSERT"))}
    return subprocess.check_output(command, cwd=ROOT, env=environment, text=True)


@pytest.mark.parametrize(
    ("report", "code", "doctest", "end"),
    [
        (PASSED, 0, "ok", "\n\n2 passed, 0 failed, 0 skipped"),
        (PASSED + "\n" + SKIPPED, 0, "ok", "\nSKIPPED mounts (no root)\n2 passed, 0 failed, 1 skipped"),
        (FAILED + "\n" + PASSED, 100, "ok", "\nFAILED broken\n2 passed, 1 failed, 0 skipped"),
        (PASSED, 0, "FAILED", "\nFAILED lib.rs - (line 1)\n1 passed, 1 failed, 0 skipped"),
        ("", 101, "ok", "\nFAILED nextest (it exited with 101)\n1 passed, 1 failed, 0 skipped"),
        (PASSED.replace("named", "renamed"), 0, "ok", "names it, but it did not run)\n2 passed, 1 failed, 0 skipped"),
    ],
)
def test_make_test_ends_with_what_it_left_out_and_its_counts(
    tmp_path: Path, report: str, code: int, doctest: str, end: str
) -> None:
    for folder in (".ci", ".config"):
        (tmp_path / folder).mkdir()
    shutil.copy(ROOT / ".ci/quick-tests", tmp_path / ".ci")
    (tmp_path / ".config/nextest.toml").write_text("| test(=named)\n")
    (tmp_path / "cargo").write_text(CARGO)
    (tmp_path / "cargo").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "REPORT": report, "CODE": str(code), "DOCTEST": doctest}
    command = [tmp_path / ".ci/quick-tests", "checked"]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert "Left out" in result.stdout
    assert result.stdout.endswith(end + "\n")
    assert result.returncode == (0 if ", 0 failed" in end else 1)


def test_make_test_has_the_features_of_the_other_targets() -> None:
    def features(target: str) -> set[str]:
        (options,) = re.findall(
            r"^cargo build --profile checked (.*?) --(?:bin|example) ", output("make", "-n", target), re.M
        )
        tree = output("cargo", "tree", *options.split(), "--prefix=none", "--format={p} {f}")
        return {line.removesuffix(" (*)").strip() for line in tree.splitlines()}

    quick, everything = features("test"), features("run")
    assert any(line.startswith("lockstep-server ") for line in quick)
    assert quick - everything == set()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, cargo compiles RocksDB")
def test_a_make_inside_another_links_the_rocksdb_of_its_own_profile(tmp_path: Path) -> None:
    def linked(inherited: str, assertions: int) -> str:
        make = ["make", "-s", "--eval", "linked: ; @echo $$ROCKSDB_LIB_DIR", "linked", f"ASSERTIONS={assertions}"]
        return output("env", "-u", "ROCKSDB_COMPILE", f"ROCKSDB_LIB_DIR={inherited}", *make).strip()

    light, full = (output(".ci/rocksdb", *options, "--dir").strip() for options in (["--light"], []))
    assert light != full
    assert (linked(light, 0), linked(full, 1)) == (full, light)
    assert linked(str(tmp_path), 0) == str(tmp_path)


def test_every_part_is_listed() -> None:
    listed = [part for option in LISTS for part in output(".ci/run", option).split()]
    defined = re.findall(r"^part_(\w+)\(\)", (ROOT / ".ci/parts.sh").read_text(), re.M)
    assert [name.replace("-", "_") for name in listed] == defined


def test_a_release_is_published_only_after_every_list() -> None:
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]
    assert tuple(jobs[name]["with"]["list"] for name in jobs["publish"]["needs"] if "uses" in jobs[name]) == LISTS


def test_the_workflow_runs_exactly_the_parts_with_containers_on_the_host() -> None:
    script = """source .ci/parts.sh
        parts=(); declare -A began_at=()
        need() { :; }; step() { :; }; begin() { :; }; finish() { :; }; finish_all() { :; }
        kubernetes() { echo "$part"; }; compose() { echo "$part"; }
        for part in "${CI_PARTS[@]}" "${FULL_PARTS[@]}" "${RELEASE_PARTS[@]}"; do "part_${part//-/_}"; done"""
    condition = yaml.safe_load((ROOT / ".github/workflows/parts.yml").read_text())["jobs"]["run"]["env"]["ON_HOST"]
    prefixes = tuple(re.findall(r"'(\w+)'", condition))
    on_host = {part for option in LISTS for part in output(".ci/run", option).split() if part.startswith(prefixes)}
    assert on_host == set(output("bash", "-euc", script).split())


def test_a_release_runs_every_kubernetes_scenario() -> None:
    stages = """nproc() { :; }; source e2e/kube/stages.sh
        run_in_turn() { echo "$@"; }; run_lanes() { echo "${@:2}"; }; ensure_installed() { :; }; scale_operator() { :; }
        source .ci/parts.sh
        kubernetes() { if [[ $2 == stage-* ]]; then run_stage "$2"; else echo "$2"; fi; }
        for part in "${FULL_PARTS[@]}" "${RELEASE_PARTS[@]}"; do
            [[ $part != kubernetes-* ]] || "part_${part//-/_}"
        done"""
    scripts = "".join(path.read_text() for path in (ROOT / "e2e/kube/scenarios").glob("*.sh"))
    assert set(output("bash", "-euc", stages).split()) == set(re.findall(r"^scenario_(\w+)\(\)", scripts, re.M))


def test_make_lists_the_main_targets_and_help_all_the_others() -> None:
    main, everything = output("make").splitlines(), output("make", "help-all").splitlines()
    assert [line.split()[1] for line in (main[0], main[1], main[-1])] == ["run", "test", "help-all"]
    assert len(main) <= 12
    assert set(main) < set(everything)
