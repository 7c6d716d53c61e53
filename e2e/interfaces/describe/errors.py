"""Error reasons and their gRPC codes, from the table that e2e/tidy/ compares with the node's code."""

import re
from collections.abc import Iterator
from pathlib import Path


def reasons(source: Path) -> Iterator[str]:
    """Describe each reason."""
    text = (source / "docs/reference/errors.md").read_text()
    for reason, codes in re.findall(r"^\| `([A-Z_]+)` \| ([^|]+) \|", text, re.MULTILINE):
        for code in re.findall(r"[A-Z_]{4,}", codes):
            yield f"{reason}: {code}"
