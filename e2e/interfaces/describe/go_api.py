"""The Go client's exported names and their types, from Go's own type checker."""

import os
import subprocess
from pathlib import Path

_PROGRAM = Path(__file__).parent / "go/main.go"


def describe(source: Path) -> list[str]:
    """Describe the package of a checkout."""
    package = source / "clients/go"
    # The standard library is checked from source, which cgo would need a C compiler for.
    environment = os.environ | {"CGO_ENABLED": "0"}
    facts = subprocess.check_output(["go", "run", _PROGRAM], cwd=package, env=environment, text=True, timeout=300)
    module = (package / "go.mod").read_text().splitlines()[0]
    return [module, *facts.splitlines()]
