"""What Locust loads: the users, and our options.

Invariant: times keep three digits; Locust alone would round them to whole milliseconds.
"""

import secrets
import signal
from argparse import ArgumentParser
from typing import Any

import gevent
from locust import events, stats
from locust.env import Environment

from lockstep_load.conductor import Conductor
from lockstep_load.users import CacheUser, GatewayUser, LockUser, MixedUser, QueueUser

__all__ = ["CacheUser", "GatewayUser", "LockUser", "MixedUser", "QueueUser"]

stats.bucket_response_time = lambda milliseconds: float(f"{milliseconds:.3g}")


@events.init_command_line_parser.add_listener
def _add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--pace", type=float, default=1.0, help="Operations that each user begins in a second")
    add("--max-p99", type=float, default=0.0, help="Goal for each operation in ms; 0: 500, or 10,000 with kills")
    add("--max-failures", type=float, default=0.1, help="Goal for each operation, in percent")
    add("--kill-every", type=float, default=20.0, help="Seconds between the kills of --tags kill")
    add("--seed", type=int, default=secrets.randbits(31), help="Of the users' choices")
    add("--gateway", metavar="URL,...", include_in_web_ui=False, help="HTTP ports of --host, for GatewayUser")
    for name in ("authority", "certificate", "key", "token-file"):
        add(f"--{name}", metavar="FILE", include_in_web_ui=False, help="As for the Python client")


@events.init.add_listener
def _conduct(environment: Environment, **_: Any) -> None:
    # Python would interrupt whichever greenlet runs, and without the clients' loop nothing can end in order.
    for number in (signal.SIGINT, signal.SIGHUP):
        gevent.signal_handler(number, gevent.kill, gevent.getcurrent(), KeyboardInterrupt)
    environment.conductor = Conductor(environment)
    gevent.get_hub().loop.update_now()  # or the time of all imports counts towards --run-time
