"""Exit codes, and the schedule from which latencies count."""

import pytest

from lockstep_load.pace import Pace
from lockstep_load.verdict import Row, judge

GOOD = Row("cache.get", total=1000, failures=1, rate=1, p50=1, p99=500)


@pytest.mark.parametrize(
    ("rows", "problems", "code"),
    [
        ([GOOD], [], 0),
        ([GOOD, GOOD._replace(p99=501)], [], 1),
        ([GOOD, GOOD._replace(total=999)], [], 1),
        ([], [], 2),
        ([GOOD], ["a worker is gone"], 2),
        ([GOOD._replace(name="violation.lock.token")], ["a worker is gone"], 3),
    ],
)
def test_exit_codes(rows: list[Row], problems: list[str], code: int) -> None:
    assert judge(rows, problems, max_p99=500, max_failures=0.1)[0] == code


def test_a_stall_shows_in_every_operation_that_it_delays() -> None:
    pace, now, latencies = Pace(first=0, interval=10), 0.0, []
    for takes in (1, 30, 1, 1, 1, 1):
        now += pace.pause(now) + takes
        latencies.append(now - pace.take())
    assert latencies == [1, 30, 21, 12, 3, 1]
