"""Another user of the cluster, who keeps one lock and works with locks, a queue and a small cache all the time.

Invariant: it runs in a process of its own, so the drill's load cannot delay it by holding Python's global lock.
"""

import contextlib
import itertools
import multiprocessing
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

import lockstep
from deployment import Deployment

_PAUSE = 0.1
_LOCK_TIMEOUT = 20.0
# Longer than a lease, after which a delivery that a failover has lost comes again.
_PATIENCE = 60.0
_NO_ROOM = ("DISK_LOW", "LIMIT_EXCEEDED", "MEMORY_LOW", "OVERLOADED", "TOO_MANY_")
_OUT_OF_TIME = (lockstep.UnreachableError, lockstep.UnknownOutcomeError, lockstep.LeaseLostError, TimeoutError)


class Step(NamedTuple):
    """One of its operations. Times are those of `time.monotonic`, which all processes share."""

    name: str
    began: float
    ended: float
    refusals: list[str]
    """The reasons of all refusals for lack of room, also of those that the client's retries overcame."""


@dataclass
class History:
    """How it has fared. A step that only ran out of time is a long wait, and no error."""

    steps: list[Step] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    has_lost_session: bool = False


class Neighbour:
    """It may only use its own locks, its queue and its namespace."""

    def __init__(self, cluster: Deployment, endpoints: list[str]) -> None:
        """Return when it has done each of its steps once."""
        user = cluster.user("small", "lock use small/*", "queue use small", "cache use small")
        cluster.ctl("queue", "create", "small")
        cluster.ctl("cache", "ns", "create", "small", "--spread")
        context = multiprocessing.get_context("spawn")
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=_run, args=(theirs, endpoints, cluster.ca, user.token), daemon=True)
        self._process.start()
        theirs.close()
        self._receive()

    def finish(self) -> History:
        """Let it end its current step, and stop it."""
        self._pipe.send(None)
        history: History = self._receive()
        return history

    def close(self) -> None:
        """End its process."""
        self._process.kill()
        self._process.join()

    def _receive(self) -> Any:
        assert self._pipe.poll(3 * _PATIENCE), "the other user is stuck"
        return self._pipe.recv()


def _note_refusals() -> list[str]:
    """A list that gets the reason of every refusal for lack of room. The client retries those, and tells nobody."""
    reasons: list[str] = []
    construct = lockstep.RefusedError.__init__

    def note(error: lockstep.RefusedError, *args: Any, **kwargs: Any) -> None:
        construct(error, *args, **kwargs)
        if error.reason.startswith(_NO_ROOM):
            reasons.append(error.reason)

    lockstep.RefusedError.__init__ = note  # type: ignore[method-assign, assignment]
    return reasons


def _steps(client: lockstep.Client) -> list[Callable[[int], None]]:
    queue, cache = client.queue("small"), client.cache("small")
    producer, consumer = queue.producer(), queue.consumer()

    def lock(nth: int) -> None:
        with client.lock(f"small/{nth}", timeout=_LOCK_TIMEOUT):
            pass

    def pass_message(nth: int) -> None:
        producer.publish(lockstep.Message(str(nth), key="k"))
        # Earlier messages come first if their steps have failed.
        while (delivery := consumer.receive(_PATIENCE)) is not None:
            with delivery:
                if delivery.data == b"%d" % nth:
                    return
        raise AssertionError(f"message {nth} did not arrive")

    def store(nth: int) -> None:
        key, data = str(nth % 1_000), b"%0100d" % nth
        cache.put(key, data)
        entry = cache.get(key)
        assert entry is not None, f"key {key} is missing"
        assert entry.value == data, f"key {key} has {entry.value!r}"

    return [lock, pass_message, store]


def _run(pipe: Connection, endpoints: list[str], ca: Path, token: str) -> None:
    history, reasons = History(), _note_refusals()
    client = lockstep.connect(*endpoints, only_endpoints=True, authority=ca, token=token)
    kept, steps = client.lock("small/kept"), _steps(client)
    for nth in itertools.count():
        for step in steps:
            began, known = time.monotonic(), len(reasons)
            try:
                step(nth)
            except (lockstep.LockstepError, AssertionError) as error:
                is_slow = isinstance(error, _OUT_OF_TIME) or getattr(error, "is_transient", False)
                if reasons[known:] or not is_slow:
                    history.errors.append(f"{step.__name__}: {error}")
            if nth > 0:
                history.steps.append(Step(step.__name__, began, time.monotonic(), reasons[known:]))
        if nth == 0:
            pipe.send(None)
        elif pipe.poll(_PAUSE):
            break
    history.has_lost_session = not kept.is_held
    pipe.send(history)
    with contextlib.suppress(lockstep.LockstepError):
        kept.release()
