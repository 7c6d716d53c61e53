"""Runs a worker of examples/python/orders unchanged, and makes chosen attempts fail at their worst moment.

Invariant: it adds no protection. It only prints `fault KIND` for each fault, and `overtaken ID` for an order that is
handled before the customer's previous one has taken effect.
"""

import contextvars
import json
import os
import runpy
import signal
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import until

import lockstep

# The orders that meet a fault, once in each worker. Every twentieth also fails once after its effect.
HANGS, STALLS, IS_REJECTED, DIES = 1, 2, 3, 200
MARKER = {"pay": "paid", "ship": "shipped"}[Path(sys.argv[1]).stem]

shop = lockstep.connect().cache("shop")
current: contextvars.ContextVar[dict[str, Any]] = contextvars.ContextVar("order")
work, transact = lockstep.Queue.work, lockstep.Cache.transact


def say(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def strikes(kind: str, victim: int) -> bool:
    """True once for the victim, among all processes."""
    if current.get()["id"] != victim or not shop.put(f"faults/{MARKER}/{kind}", "", if_absent=True):
        return False
    say(f"fault {kind}")
    return True


def faulty_work(queue: lockstep.Queue, handler: Callable[[lockstep.Delivery], None], **options: Any) -> None:
    def handle(delivery: lockstep.Delivery) -> None:
        order = json.loads(delivery.data)
        current.set(order)
        if order["previous"] is not None and shop.get(f"{MARKER}/{order['previous']}") is None:
            say(f"overtaken {order['id']}")
        if MARKER == "paid" and strikes("hang", HANGS):
            threading.Event().wait()
        if strikes("reject", IS_REJECTED):
            delivery.reject(error="a person has to look")
            return
        handler(delivery)
        if strikes("death", DIES):
            os.kill(os.getpid(), signal.SIGKILL)
        if order["id"] % 20 == 7 and delivery.attempts == 0:
            say("fault error")
            raise OSError("an answer was lost")

    work(queue, handle, **options)


def stalling_transact(cache: lockstep.Cache, transaction: lockstep.Transaction) -> lockstep.Transacted:
    """Freeze after reading a truck's list, until a later holder of its lock has changed it."""
    done = transact(cache, transaction)
    if MARKER == "shipped" and strikes("stall", STALLS):
        truck = f"trucks/{current.get()['truck']}"
        until("a later holder has written", lambda: shop.get(truck) != done.results[0])
    return done


lockstep.Queue.work, lockstep.Cache.transact = faulty_work, stalling_transact
runpy.run_path(sys.argv[1], run_name="__main__")
