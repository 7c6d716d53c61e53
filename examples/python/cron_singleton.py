"""A cron singleton: start several, and each period is run by one of them. It needs the right `lock use cron/report`.

The cluster records the last completed period, so those that a crash or an outage has cost are run afterwards.
"""

import os

import lockstep

PERIOD = float(os.environ.get("PERIOD", "60"))


def report(run: lockstep.Run) -> None:
    """A run that is cut short is repeated: key your writes by `run.start`, and fence them with `run.token`."""
    print("period", run.start.isoformat(), "token", run.token, flush=True)


with lockstep.connect() as client:
    # A run that hangs for ten minutes goes to another process. SIGTERM lets the current one finish.
    client.job("cron/report", every=PERIOD, catch_up=1_000, max_hold=600).run(report)
