"""Lockstep for asyncio: begin with `connect`."""

from lockstep.admin import Admin, ClusterStatus, HealthProblem, Identity, NodeStatus, Quota, ShardStatus, Token, User
from lockstep.cache import Cache, Entry, Version, Written
from lockstep.caches.collection import CollectionPage, Element
from lockstep.caches.entry import CacheActivity, CacheLine, KeyInfo, Row
from lockstep.caches.fence import Fence
from lockstep.caches.namespace import NamespaceDefinition, NamespaceInfo, NamespaceSettings, RedisSettings, RedisStatus
from lockstep.caches.near import NearCacheStats
from lockstep.caches.transaction import Transacted, Transaction
from lockstep.caches.watch import CacheWatch
from lockstep.client import Client, connect
from lockstep.locks.acquire import Session
from lockstep.locks.election import Candidate, Leader, Observer
from lockstep.locks.hold import Hold, Leadership
from lockstep.locks.job import Job, Run
from lockstep.locks.lock import Lock
from lockstep.locks.view import Deadlock, Holder, LockInfo, SessionInfo, Waiter
from lockstep.locks.watch import Watch
from lockstep.paging import Page
from lockstep.queues.consumer import Consumer
from lockstep.queues.dead_letter import DeadLetter, Origin, Redriven
from lockstep.queues.delivery import Delivery
from lockstep.queues.info import (
    UNLIMITED,
    ConsumerInfo,
    PartitionInfo,
    PeekedMessage,
    QueueDefinition,
    QueueInfo,
    QueueSettings,
    Totals,
)
from lockstep.queues.message import Message
from lockstep.queues.outbox import Published
from lockstep.queues.producer import Producer
from lockstep.queues.queue import Depth, Queue
from lockstep.queues.schedule import Schedule, ScheduleInfo
from lockstep.queues.topic import Topic, TopicInfo

__all__ = [
    "UNLIMITED",
    "Admin",
    "Cache",
    "CacheActivity",
    "CacheLine",
    "CacheWatch",
    "Candidate",
    "Client",
    "ClusterStatus",
    "CollectionPage",
    "Consumer",
    "ConsumerInfo",
    "DeadLetter",
    "Deadlock",
    "Delivery",
    "Depth",
    "Element",
    "Entry",
    "Fence",
    "HealthProblem",
    "Hold",
    "Holder",
    "Identity",
    "Job",
    "KeyInfo",
    "Leader",
    "Leadership",
    "Lock",
    "LockInfo",
    "Message",
    "NamespaceDefinition",
    "NamespaceInfo",
    "NamespaceSettings",
    "NearCacheStats",
    "NodeStatus",
    "Observer",
    "Origin",
    "Page",
    "PartitionInfo",
    "PeekedMessage",
    "Producer",
    "Published",
    "Queue",
    "QueueDefinition",
    "QueueInfo",
    "QueueSettings",
    "Quota",
    "RedisSettings",
    "RedisStatus",
    "Redriven",
    "Row",
    "Run",
    "Schedule",
    "ScheduleInfo",
    "Session",
    "SessionInfo",
    "ShardStatus",
    "Token",
    "Topic",
    "TopicInfo",
    "Totals",
    "Transacted",
    "Transaction",
    "User",
    "Version",
    "Waiter",
    "Watch",
    "Written",
    "connect",
]
