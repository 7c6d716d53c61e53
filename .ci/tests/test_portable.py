"""The way into containers also works on macOS, with bash 3.2 and BSD's tools, and from a checkout on Windows."""

import os
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TOOLS = "awk|base64|cat|chmod|cp|cut|date|grep|head|install|ln|ls|mkdir|mktemp|mv|rm|sed|sort|tail|tee|touch|tr|uniq|wc"
# A command's name, unlike the `rm` of `docker rm`.
COMMAND = r"(?:^|[|;&({!]|\b(?:if|then|else|do|while|until|xargs) )\s*"
# Each pattern, with a line that it must find.
UNPORTABLE = {
    r"\b(mapfile|readarray|coproc|globstar|lastpipe|inherit_errexit|BASHPID|EPOCH(SECONDS|REALTIME))\b": "mapfile -t a",
    r"\b(declare|local|readonly) -[a-z]*[Agnlu]|\bwait -n|\[\[ -v ": "local -A seen",
    r"\$\{\w+(,|\^|@[A-Za-z]|\[-\d)": "echo ${name,,}",
    r"\|&|&>>|;&|\bexec \{": "a |& b",
    # Under `set -u`, bash 3.2 takes an empty array for unset.
    r"\w=\(\)": "local more=()",
    rf"{COMMAND}({TOOLS})\b[^|;&)]* --[a-z]": "a | cut --fields 2",
    rf"{COMMAND}(sed -[ir]|grep -\w*P|date -d|stat -c|readlink -f|install -D|head -n -)": "sed -i s/a/b/ file",
    rf"{COMMAND}(timeout|nproc|tac|flock|realpath|sha256sum)\b": "jobs=$(nproc)",
    r"\bsed .*([/;{][pdq]\}|\\[+?|sw])": "sed -n '/a/{n;s/b/c/p}'",
}


def host_scripts() -> dict[str, str]:
    files = [path for path in (ROOT / "docker").iterdir() if path.is_file()]
    scripts = {path.name: path.read_text() for path in files if path.suffix == ".sh" or os.access(path, os.X_OK)}
    # These run in Debian, while an image is built.
    del scripts["runtime-root"], scripts["sync-mtimes"], scripts["compile-light"]
    # Whatever the target, the Makefile runs these up to the option that it passes.
    for name, end in ((".ci/rocksdb", "\nesac\n"), (".ci/setup.sh", "\nPATH=")):
        text = (ROOT / name).read_text()
        scripts[name] = text[: text.index(end)]
    return scripts


@pytest.mark.parametrize(("pattern", "example"), UNPORTABLE.items(), ids=UNPORTABLE.values())
def test_scripts_use_only_what_macos_has(pattern: str, example: str) -> None:
    assert re.search(pattern, example)
    found = [
        f"{name}:{number}: {line}"
        for name, text in host_scripts().items()
        for number, line in enumerate(text.splitlines(), 1)
        if not line.lstrip().startswith("#") and re.search(pattern, line)
    ]
    assert found == []


def test_the_makefile_uses_only_what_make_3_81_has() -> None:
    newer = r"^[\w ]+(?:!=|::=).*|^(?:\.ONESHELL|\.RECIPEPREFIX|undefine|private)\b|(?<!\$)\$\((?:file|let|intcmp) | &:"
    assert re.findall(newer, (ROOT / "Makefile").read_text(), re.MULTILINE) == []


def test_git_for_windows_checks_out_lf(tmp_path: Path) -> None:
    names = ["Makefile", "Cargo.lock", ".ci/rocksdb", "docker/runtime-root", "docker/haproxy.cfg"]
    checkout = ["git", "-c", "core.autocrlf=true", "checkout-index", f"--prefix={tmp_path}/", *names]
    subprocess.run(checkout, cwd=ROOT, check=True)
    assert [name for name in names if b"\r" in (tmp_path / name).read_bytes()] == []


@pytest.mark.parametrize(
    ("settings", "exported"),
    [
        ("LOCKSTEP_PUBLISH=127.0.0.1:7400\r\n", "127.0.0.1:7402"),
        ('export LOCKSTEP_PUBLISH="[::1]:8400" # second', "127.0.0.1:8402"),
        ("LOCKSTEP_PUBLISH=8400\nLOCKSTEP_PUBLISH_HTTP=80\n", ""),
        ("LOCKSTEP_PUBLISH=${IP}:8400\n", ""),
        ("# LOCKSTEP_PUBLISH=8400\n", ""),
        ("\ufeffLOCKSTEP_PUBLISH=8400\r\n", "127.0.0.1:8402"),
    ],
)
def test_the_console_is_two_ports_after_grpc(tmp_path: Path, settings: str, exported: str) -> None:
    (tmp_path / "env").write_text(settings)
    script = 'source "$root/docker/engine.sh"; place_console; printf %s "${LOCKSTEP_PUBLISH_HTTP-}"'
    environment = {"PATH": os.environ["PATH"], "root": str(ROOT), "LOCKSTEP_ENV_FILE": str(tmp_path / "env")}
    assert subprocess.check_output(["bash", "-euc", script], env=environment, text=True) == exported


def saved(tmp_path: Path, settings: str, commands: str) -> str:
    """Return .env after these commands of engine.sh."""
    file = tmp_path / "env"
    file.write_text(settings)
    environment = {"PATH": os.environ["PATH"], "root": str(ROOT), "LOCKSTEP_ENV_FILE": str(file)}
    subprocess.run(["bash", "-euc", f'source "$root/docker/engine.sh"; {commands}'], env=environment, check=True)
    return file.read_text()


def test_a_variable_behind_a_byte_order_mark_is_replaced(tmp_path: Path) -> None:
    settings = "\ufeffLOCKSTEP_NODES=3\nLOCKSTEP_CPUS=1\n"
    assert saved(tmp_path, settings, "save_setting LOCKSTEP_NODES 5") == "LOCKSTEP_CPUS=1\nLOCKSTEP_NODES=5\n"
