"""What a user does over the gateway: on the same locks, queue and keys as the users of the client.

Invariant: the checker hears of each answer before another greenlet runs.
"""

import itertools
import secrets
import time
from base64 import b64decode, b64encode
from dataclasses import dataclass
from typing import Any

from lockstep import Entry, LockstepError, Version

from lockstep_load.gateway import LIMIT, Gateway
from lockstep_load.record import result, timed
from lockstep_load.run import NAMESPACE, Run
from lockstep_load.visit import BYTES, HOLD, WAIT, WRITES, some_name

# In seconds. Nothing keeps a session alive, so it is used only while it is sure to outlast a lock's two calls.
_SESSION_USE = 30
_SESSION_TTL = _SESSION_USE + 2 * LIMIT
# Seconds of one long poll; the end of a test waits for it.
_POLL = 2


@dataclass
class _Hold:
    """What the checker needs to know of a lock."""

    name: str
    token: int
    until: float

    @property
    def is_held(self) -> bool:
        return time.monotonic() < self.until


class GatewayVisit:
    """Each operation takes the time at which it was due."""

    def __init__(self, run: Run, gateway: Gateway) -> None:
        self._run = run
        self._call = gateway.call
        self._id = str(secrets.randbits(63) + 1)
        self._writes = itertools.count(1)
        self._session, self._serial, self._opened = {}, 0, float("-inf")

    def lock(self, due: float) -> None:
        """Take an exclusive lock."""
        name = some_name(self._run)
        with timed("gateway.acquire", due):
            if (now := time.monotonic()) > self._opened + _SESSION_USE:
                opened = self._call("session", "OpenSession", ttlMs=_SESSION_TTL * 1000)
                self._session = {key: opened[key] for key in ("sessionId", "sessionSecret")}
                self._serial, self._opened = 0, now
            locks = [{"name": name, "mode": "LOCK_MODE_EXCLUSIVE"}]
            token = self._operate("Acquire", locks=locks, wait={"timeoutMs": WAIT * 1000})["grants"][0]["token"]
        hold = _Hold(name, int(token), self._opened + _SESSION_USE + LIMIT)
        self._run.locks.granted(hold, shared=False)
        try:
            time.sleep(HOLD)
        finally:
            hold.until = 0
            with timed("gateway.release"):
                self._operate("Release", name=name, token=token)

    def queue(self, due: float) -> None:
        """Publish a message."""
        queue, number = self._run.name, self._run.queue.sending()
        message = {"id": str(number), "data": _base64(f"{number} {due}".ljust(BYTES).encode())}
        with timed("gateway.publish", due):
            self._call("queue", "Publish", queue=queue, messages=[message])
        self._run.queue.confirmed(number)

    def consume(self) -> None:
        """Wait for messages, and acknowledge them. The wait is no latency: the queue may be empty."""
        queue = self._run.name
        try:
            deliveries = self._call("queue", "Receive", queue=queue, maxMessages=10, waitMs=_POLL * 1000)["deliveries"]
        except LockstepError as error:
            result("queue.deliver", time.monotonic(), type(error).__name__)
            time.sleep(_POLL)
            return
        for one in deliveries:
            self._run.delivered(b64decode(one["message"]["data"]), one["partition"], int(one["sequence"]))
        if acks := [{"receipt": one["receipt"], "ack": {}} for one in deliveries]:
            with timed("gateway.ack"):
                self._call("queue", "Settle", queue=queue, settlements=acks)

    def cache(self, due: float) -> None:
        """Read or write a key."""
        checker, key = self._run.cache, some_name(self._run)
        floor, where = checker.floor(key), {"namespace": NAMESPACE, "key": _base64(key.encode())}
        if self._run.random.random() < WRITES:
            value, identity = self._run.random.randbytes(BYTES), {"clientId": self._id, "serial": next(self._writes)}
            with timed("gateway.put", due):
                written = self._call("cache", "Put", **where, value=_base64(value), identity=identity)
            checker.written(key, floor, Entry(value, _version(written)))
        else:
            with timed("gateway.get", due):
                found = self._call("cache", "Get", **where)
            checker.read(key, floor, Entry(b64decode(found["value"]), _version(found)) if "value" in found else None)

    def _operate(self, method: str, **operation: Any) -> dict[str, Any]:
        self._serial += 1
        numbers = {**self._session, "serial": self._serial, "ackedBelow": self._serial}
        return self._call("lock", method, **numbers, operation=operation)


def _base64(data: bytes) -> str:
    return b64encode(data).decode()


def _version(answer: dict[str, Any]) -> Version:
    return Version(*(int(answer["version"][part]) for part in Version._fields))
