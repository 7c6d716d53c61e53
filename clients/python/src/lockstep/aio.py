"""Lockstep for asyncio: begin with `connect`."""

from lockstep.cache import Cache, Entry, Version, Written
from lockstep.client import Client, connect
from lockstep.locks.acquire import Session
from lockstep.locks.election import Candidate, Leader, Observer
from lockstep.locks.hold import Hold, Leadership
from lockstep.locks.lock import Lock
from lockstep.locks.view import Deadlock, Holder, LockInfo, Page, SessionInfo, Waiter
from lockstep.locks.watch import Watch
from lockstep.queues.consumer import Consumer
from lockstep.queues.dead_letter import DeadLetter, Origin, Redriven
from lockstep.queues.delivery import Delivery
from lockstep.queues.message import Message
from lockstep.queues.outbox import Published
from lockstep.queues.producer import Producer
from lockstep.queues.queue import Depth, Queue

__all__ = [
    "Cache",
    "Candidate",
    "Client",
    "Consumer",
    "DeadLetter",
    "Deadlock",
    "Delivery",
    "Depth",
    "Entry",
    "Hold",
    "Holder",
    "Leader",
    "Leadership",
    "Lock",
    "LockInfo",
    "Message",
    "Observer",
    "Origin",
    "Page",
    "Producer",
    "Published",
    "Queue",
    "Redriven",
    "Session",
    "SessionInfo",
    "Version",
    "Waiter",
    "Watch",
    "Written",
    "connect",
]
