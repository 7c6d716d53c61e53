"""What turns a run of .ci/run red."""

import os
import subprocess
from pathlib import Path

import pytest

STEPS = Path(__file__).resolve().parents[1] / "steps.sh"
LISTED = "SKIPPED compose: all scenarios (another job runs them)"


def run(steps, limit=60):
    script = f"set -uo pipefail; source '{STEPS}'; {steps}; conclude"
    environment = os.environ | {"CI_LIMIT": str(limit)}
    done = subprocess.run(["bash", "-c", script], env=environment, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout.splitlines()[-1]


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("step a true; step b echo '3 passed, 0 failed, 0 skipped'", (0, "4 passed, 0 failed, 0 skipped")),
        ("step a false; step b true", (1, "1 passed, 1 failed, 0 skipped")),
        ("begin a false; step b true; finish a", (1, "1 passed, 1 failed, 0 skipped")),
        ("begin a false; begin b true; finish_all", (1, "1 passed, 1 failed, 0 skipped")),
        ("step a echo '0 passed, 0 failed, 0 skipped'", (1, "0 passed, 1 failed, 0 skipped")),
        (f"step a printf '{LISTED}\\n2 passed, 0 failed, 1 skipped\\n'", (0, "2 passed, 0 failed, 1 skipped")),
        (f"step a printf '{LISTED}\\n2 passed, 0 failed, 2 skipped\\n'", (1, "2 passed, 1 failed, 1 skipped")),
        (
            "step a printf 'SKIPPED a: b (no root)\\n2 passed, 0 failed, 1 skipped\\n'",
            (1, "2 passed, 1 failed, 0 skipped"),
        ),
        ("step a echo 'SKIPPED a: b (not counted)'", (1, "1 passed, 1 failed, 0 skipped")),
        ("step a bash -c 'exit 77'", (1, "0 passed, 1 failed, 0 skipped")),
        ("skip compose 'it is late'", (1, "0 passed, 1 failed, 0 skipped")),
        ("skip compose 'another job runs them'", (0, "0 passed, 0 failed, 1 skipped")),
    ],
)
def test_only_passes_and_listed_skips_are_green(steps, expected):
    assert run(steps) == expected


def test_steps_that_are_out_of_time_fail():
    assert run("step a sleep infinity; step b true", limit=1) == (1, "0 passed, 2 failed, 0 skipped")


def test_a_step_past_its_own_limit_fails_and_the_next_one_may_take_longer():
    steps = "STEP_LIMIT=1 step a sleep infinity; step b sleep 2"
    assert run(steps, limit=30) == (1, "1 passed, 1 failed, 0 skipped")
