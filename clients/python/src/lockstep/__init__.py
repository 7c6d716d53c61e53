"""Lockstep: distributed locks, queues and a coherent cache. This client blocks; `lockstep.aio` is for asyncio."""

import os

# Before gRPC is imported: its handlers abort some of the processes that a connected one forks, whether or not those use
# it. Nothing is lost, because they do not support asyncio anyway: see `connection.fork`.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

from lockstep.aio import (
    Deadlock,
    Depth,
    Entry,
    Holder,
    Leader,
    LockInfo,
    Message,
    Page,
    Published,
    SessionInfo,
    Version,
    Waiter,
    Written,
)
from lockstep.blocking import (
    Cache,
    Candidate,
    Client,
    Consumer,
    Delivery,
    Hold,
    Leadership,
    Lock,
    Observer,
    Producer,
    Queue,
    Session,
    Watch,
    connect,
)
from lockstep.errors import (
    DeadlockError,
    InvalidArgumentError,
    LeaseLostError,
    LockstepError,
    LockTimeoutError,
    RefusedError,
    SessionLostError,
    UnknownOutcomeError,
    UnreachableError,
)

__all__ = [
    "Cache",
    "Candidate",
    "Client",
    "Consumer",
    "Deadlock",
    "DeadlockError",
    "Delivery",
    "Depth",
    "Entry",
    "Hold",
    "Holder",
    "InvalidArgumentError",
    "Leader",
    "Leadership",
    "LeaseLostError",
    "Lock",
    "LockInfo",
    "LockTimeoutError",
    "LockstepError",
    "Message",
    "Observer",
    "Page",
    "Producer",
    "Published",
    "Queue",
    "RefusedError",
    "Session",
    "SessionInfo",
    "SessionLostError",
    "UnknownOutcomeError",
    "UnreachableError",
    "Version",
    "Waiter",
    "Watch",
    "Written",
    "connect",
]
