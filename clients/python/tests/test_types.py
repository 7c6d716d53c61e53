"""Users' programs pass `mypy --strict` against the installed package."""

import inspect
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from test_documents import EXAMPLES

import lockstep
from lockstep import aio, errors, events

HERE = Path(__file__).parent
Mypy = Callable[..., None]


@pytest.fixture(scope="module")
def mypy(tmp_path_factory: pytest.TempPathFactory) -> Mypy:
    # Away from the package's source and its settings, as its users are.
    directory = tmp_path_factory.mktemp("mypy")

    def check(*arguments: str | Path) -> None:
        command = [sys.executable, "-m", "mypy", "--config-file=", "--strict", *arguments]
        ran = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        assert ran.returncode == 0, ran.stdout + ran.stderr

    return check


def test_a_program_gets_the_types_that_it_expects(mypy: Mypy) -> None:
    mypy(HERE / "typed_program.py")


def test_every_public_member_can_be_used(mypy: Mypy, tmp_path: Path) -> None:
    lines = []
    for module in (lockstep, aio, errors, events):
        lines.append(f"import {module.__name__}")
        for name in module.__all__:
            path, value = f"{module.__name__}.{name}", getattr(module, name)
            lines.append(path)
            if inspect.isclass(value):
                annotation = f"{path}[int]" if getattr(value, "__parameters__", ()) else path
                ours = [base for base in value.__mro__ if base.__module__.startswith("lockstep")]
                members = [member for base in ours for member in vars(base) if not member.startswith("_")]
                lines.append(f"def use_{len(lines)}(it: {annotation}) -> None:")
                lines += [f"    it.{member}" for member in members] or ["    pass"]
    (tmp_path / "members.py").write_text("\n".join(lines))
    mypy("--pretty", tmp_path / "members.py")


def test_the_examples(mypy: Mypy) -> None:
    mypy(*sorted((HERE / "../../../examples/python").resolve().rglob("*.py")), "--scripts-are-modules")


def test_the_documents(mypy: Mypy, tmp_path: Path) -> None:
    for at, example in enumerate(EXAMPLES):
        (tmp_path / f"{example.id.replace('.', '_')}-{at}.py").write_text(example.values[0])
    # To stay short, they rely on a key or a message being there, and on what sqlite3 returns.
    mypy("--disable-error-code=union-attr", "--disable-error-code=no-any-return", *tmp_path.glob("*.py"))
