"""Starts Locust with our users: `python -m lockstep_load` takes Locust's options.

Invariant: threads stay threads. Locust would turn them into greenlets, and the one in which gRPC waits for the network
would then stop the whole process.
"""

from gevent import monkey

monkey.patch_all(thread=False, queue=False)

# ruff: noqa: E402
import os
from pathlib import Path

os.environ["LOCUST_SKIP_MONKEY_PATCH"] = "1"
os.environ["LOCUST_LOCUSTFILE"] = str(Path(__file__).with_name("locustfile.py"))
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")

from locust.main import main

main()
