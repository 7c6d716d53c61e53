"""What a run prints: its progress, its figures and its violations.

Invariant: only a violation fails a run. A figure that misses its goal is one only if the goal is required.
"""

import time
from dataclasses import dataclass, field, replace

_BEGAN = time.monotonic()


@dataclass(frozen=True)
class Report:
    """`subject` goes before the name of each figure."""

    subject: str = "full"
    figures: dict[str, float] = field(default_factory=dict)
    violations: list[str] = field(default_factory=list)

    def about(self, subject: str) -> Report:
        """The same report, for a part of the run."""
        return replace(self, subject=f"{self.subject}_{subject}")

    def say(self, text: str) -> None:
        """Print progress."""
        print(f"[{time.monotonic() - _BEGAN:5.0f} s] {self.subject}: {text}", flush=True)

    def figure(self, name: str, value: float, unit: str, goal: float | None = None, *, required: bool = False) -> None:
        """Print a figure, which should be at most its goal."""
        is_met = goal is None or value <= goal
        verdict = "" if goal is None else f" goal <= {goal:g} {'met' if is_met else 'short'}"
        self.figures[f"{self.subject}_{name}"] = value
        print(f"figure {self.subject}_{name} {round(value, 2)} {unit}{verdict}", flush=True)
        if required and not is_met:
            self.violation(f"{name} is {round(value, 2)}, and may be at most {goal}")

    def violation(self, text: str) -> None:
        """Fail the run, which goes on."""
        self.violations.append(f"{self.subject}: {text}")
        print(f"violation: {self.violations[-1]}", flush=True)
