"""The Python that the documents tell a reader to run works."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import program
from deployment import Deployment, User

PACKAGE = Path(__file__).parents[1]
DOCUMENTS = [*sorted((PACKAGE / "../../docs").rglob("*.md")), PACKAGE / "README.md"]
EXAMPLES = [
    pytest.param(example, id=f"{document.name}-{at}")
    for document in DOCUMENTS
    for at, example in enumerate(
        re.findall(r"^```python(?! text)[^\n]*\n(.*?)^```", document.read_text(), re.DOTALL | re.MULTILINE)
    )
]


@pytest.fixture(scope="module")
def reader(deployment: Deployment) -> User:
    return deployment.user("reader", "lock use *", "queue use *", "cache use *")


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_runs(deployment: Deployment, reader: User, example: str, tmp_path: Path) -> None:
    code = example.replace("127.0.0.1:7400", deployment.endpoint)
    environment = os.environ | reader.environment | {"LOCKSTEP_NODE_BIN": str(program("lockstep-node"))}
    arguments = ["-c", code]
    if "def test_" in code:
        (tests := tmp_path / "test_example.py").write_text(code)
        # By its entry point's name, without the other plugins that are installed here.
        arguments = ["-m", "pytest", "--disable-plugin-autoload", "-p", "lockstep", str(tests)]
    ran = subprocess.run(
        [sys.executable, *arguments], env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert (ran.returncode, ran.stderr) == (0, ""), ran.stdout + ran.stderr
    assert ran.stdout
