"""Whether a run has passed.

Invariant: a violation outweighs everything else, and a run that could not be checked does not pass.
"""

from collections.abc import Sequence
from typing import NamedTuple

VIOLATION = "violation"
PASSED, MISSED, BROKEN, VIOLATED = range(4)


class Row(NamedTuple):
    """All operations of one name. Times are in milliseconds."""

    name: str
    total: int
    failures: int
    rate: float
    p50: float
    p99: float


def judge(rows: Sequence[Row], problems: Sequence[str], *, max_p99: float, max_failures: float) -> tuple[int, str]:
    """The exit code, and why. `problems` kept the run from doing or checking all; `max_failures` is in percent."""
    if violations := [f"{row.total} of {row.name}" for row in rows if row.name.startswith(VIOLATION)]:
        return VIOLATED, f"VIOLATED: {', '.join(violations)}"
    if problems or not rows:
        return BROKEN, f"BROKEN: {'; '.join(problems) or 'nothing was done'}"
    missed = [f"p99 of {row.name} is over {max_p99:g} ms" for row in rows if row.p99 > max_p99]
    missed += [
        f"over {max_failures:g} % of {row.name} failed" for row in rows if row.failures * 100 > row.total * max_failures
    ]
    if missed:
        return MISSED, f"MISSED: {'; '.join(missed)}"
    total, failures = sum(row.total for row in rows), sum(row.failures for row in rows)
    return PASSED, f"PASSED: {total:,} operations, {failures:,} failures, 0 violations"


def table(rows: Sequence[Row]) -> str:
    """The figures, finer than Locust prints them."""
    lines = [f"{'operation':28}{'count':>9}{'failed':>9}{'a second':>10}{'p50 ms':>10}{'p99 ms':>10}"]
    lines += ["{:28}{:9,}{:9,}{:10.1f}{:10,.1f}{:10,.1f}".format(*row) for row in sorted(rows)]
    return "\n".join(lines)
