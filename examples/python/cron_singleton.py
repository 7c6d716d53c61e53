"""A cron singleton: start several; one runs the job every PERIOD seconds, and another takes over when that one goes."""

import contextlib
import os
import signal
import socket
import sys
import time

import lockstep

PERIOD = float(os.environ.get("PERIOD", "60"))


def job(tick: int, token: int) -> None:
    """Send the token with each write, so that the database can refuse a leader that was replaced."""
    print("tick", tick, "token", token, flush=True)


def lead(leadership: lockstep.Leadership) -> None:
    """Run the job at each multiple of PERIOD, for as long as this process leads."""
    tick = 0
    while True:
        tick = max(tick, int(time.time() // PERIOD)) + 1
        if leadership.wait_lost(tick * PERIOD - time.time()):
            return
        job(tick, leadership.token)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # resigns, so that the next one need not wait for the TTL
with lockstep.connect() as client, client.candidate("cron/report") as candidate:
    while True:
        with contextlib.suppress(lockstep.SessionLostError), candidate.lead(socket.gethostname()) as leadership:
            lead(leadership)
