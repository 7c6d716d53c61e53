"""The asyncio client of a cluster.

Invariant: a client is connected from its making to its closing, which closes all that was opened with it.
"""

import asyncio
import contextlib
import logging
import os
import socket
import sys
import weakref
from collections.abc import Mapping, Sequence, Set
from datetime import timedelta
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from lockstep.admin import Admin
from lockstep.arguments import integer, millis, seconds
from lockstep.cache import Cache, Caller
from lockstep.caches.entry import CacheActivity
from lockstep.caches.load import Loads
from lockstep.caches.namespace import NamespaceDefinition
from lockstep.connection.call import CallOptions
from lockstep.connection.channels import Channels
from lockstep.connection.credentials import Credentials
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, LOCKS, QUEUES, SCHEDULES, SESSIONS, lock, sessions
from lockstep.errors import InvalidArgumentError
from lockstep.events import Position
from lockstep.locks.acquire import Session
from lockstep.locks.default_session import DefaultSession
from lockstep.locks.election import Candidate, Leader, Observer
from lockstep.locks.hold import Hold
from lockstep.locks.job import Job, periods_of
from lockstep.locks.lock import Lock
from lockstep.locks.request import Request
from lockstep.locks.session import SessionCore
from lockstep.locks.view import Deadlock, LockInfo, SessionInfo
from lockstep.locks.watch import Watch
from lockstep.opening import Opening
from lockstep.paging import Page, paged
from lockstep.queues.info import QueueDefinition
from lockstep.queues.queue import Queue
from lockstep.queues.schedule import Schedule, ScheduleInfo
from lockstep.queues.topic import Topic, TopicInfo, list_topics

__all__ = ["Client", "connect"]

_log = logging.getLogger("lockstep")

_DEFAULT_TTL = 10
# What the cluster takes as the size of a semaphore.
_MAX_PERMITS = 65_536
# What the cluster takes as labels of a session.
_MAX_LABELS, _MAX_LABEL = 16, 256
# What `lockstepctl` takes as false in a variable.
_FALSE = ("", "0", "f", "false", "n", "no", "off")


def connect(
    *endpoints: str,
    only_endpoints: bool = False,
    request_timeout: float | timedelta = 10,
    authority: Path | str | None = None,
    certificate: Path | str | None = None,
    key: Path | str | None = None,
    token_file: Path | str | None = None,
    token: str | None = None,
) -> Opening[Client]:
    """Connect to a cluster, and wait until a node has answered.

    `endpoints` are addresses of nodes, `host:port`, one by one or separated by commas; by default those in
    `LOCKSTEP_ENDPOINTS`, or 127.0.0.1:7400. One that answers is enough: the client learns the others from it, unless
    `only_endpoints` forbids that, as for a tunnel.

    `request_timeout` is for one request with all its retries, in seconds. An operation that waits for a lock gets it in
    addition to its wait. Calls that can take long, such as `purge`, have limits of their own.

    With `authority`, a file with the authorities that issue the nodes' certificates, connections use TLS. A client
    shows who it is by a `token`, by the one in `token_file`, or by the files `certificate` and `key`, in PEM. The files
    default to `LOCKSTEP_CA` and, if none of the other four is given, to `LOCKSTEP_TOKEN_FILE`, `LOCKSTEP_CERT` and
    `LOCKSTEP_KEY`; an empty string stands for no file.
    """
    if not millis("request_timeout", request_timeout):
        raise InvalidArgumentError("request_timeout must be more than 0 seconds")
    chosen = list(endpoints)
    if not chosen:
        chosen = [os.environ.get("LOCKSTEP_ENDPOINTS", "").strip() or "127.0.0.1"]
        only_endpoints = only_endpoints or os.environ.get("LOCKSTEP_ONLY_ENDPOINTS", "").strip().lower() not in _FALSE

    async def opening() -> Client:
        channels = Channels(Credentials.of(authority, certificate, key, token_file, token))
        nodes = Nodes(chosen, channels, only_endpoints=only_endpoints, request_timeout=seconds(request_timeout))
        client = Client(nodes, channels)
        try:
            await nodes.first_contact()
        except BaseException:
            await client.close()
            raise
        return client

    return Opening(opening())


class Client:
    """A client of one cluster, made by `connect`.

    A list needs the right to read all of it. With `readable_only`, it leaves out what the caller may not read instead.
    """

    def __init__(self, nodes: Nodes, channels: Channels) -> None:
        """Begin to learn which nodes there are."""
        self._nodes = nodes
        self._channels = channels
        self._following = asyncio.create_task(nodes.follow())
        self._cache = Caller(nodes)
        self._loads = Loads(self.session)
        self._users: weakref.WeakSet[Any] = weakref.WeakSet()
        """What has to be closed before the connections."""
        # All threads and tasks share it, so only this session has enough concurrent requests to batch.
        self._default_session = DefaultSession(lambda: self._open_session(_DEFAULT_TTL, {}, 0, batches=True))
        self._users.add(self._default_session)

    def lock(
        self,
        *names: str,
        shared: bool | Set[str] = False,
        timeout: float | timedelta | None = None,
        owner: str | None = None,
        max_hold: float | timedelta | None = None,
    ) -> Opening[Lock]:
        """Take a lock, or several at once, in a session that the client opens, and replaces when it is lost.

        The deadlock detector knows which task or thread has taken it: one of two that take locks in opposite order gets
        `DeadlockError`. So does one that waits for itself, when its `timeout` ends, or after 30 seconds without one.
        Pass `owner=""` if you hand the lock to another. See `Session` for the other options.
        """
        return self._default_session.lock(Request.locks(names, max_hold, shared=shared), timeout, owner)

    def semaphore(
        self,
        name: str,
        size: int,
        *,
        permits: int = 1,
        timeout: float | timedelta | None = None,
        owner: str = "",
        max_hold: float | timedelta | None = None,
    ) -> Opening[Hold]:
        """Take permits of a semaphore, in the same session as `lock`. A wait for your own permits is no error."""
        return Opening(self._default_session.semaphore(Request.permits(name, size, permits, max_hold), timeout, owner))

    async def resize_semaphore(self, name: str, size: int) -> None:
        """Store a semaphore's size, which from then on overrides the one that its users name. Holders keep permits."""
        request = lock.ResizeSemaphoreRequest(name=name, size=integer("size", size, 1, _MAX_PERMITS))
        await self._nodes.call(LOCKS.ResizeSemaphore, request)

    def job(
        self,
        name: str,
        *,
        every: float | timedelta | None = None,
        offset: float | timedelta = 0,
        cron: str | None = None,
        time_zone: str | None = None,
        start_with_next: bool = False,
        catch_up: int = 100,
        max_hold: float | timedelta | None = None,
    ) -> Job:
        """A job that runs once for each period, across all processes that use its name.

        Periods start `offset` seconds after the multiples of `every` seconds since 1970, UTC; or at the times of a
        `cron` expression in a `time_zone` such as "Europe/Berlin", by default UTC. A new job runs the current period at
        once, unless it is to `start_with_next`.

        Up to `catch_up` periods that were missed are still run, oldest first. After `max_hold` seconds a run is given
        to another process.
        """
        periods = periods_of(every, offset, cron, time_zone)
        return Job(
            self._default_session, name, periods, start_with_next=start_with_next, catch_up=catch_up, max_hold=max_hold
        )

    def session(
        self, *, ttl: float | timedelta = 10, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Opening[Session]:
        """Open a session, which holds locks.

        It survives `ttl` seconds without contact to this client. `labels` are shown by `lockstepctl session ls`. A
        deadlock is broken by giving up the wait of the lowest `priority`.
        """

        async def opening() -> Session:
            return Session(await self._open_session(ttl, labels or {}, priority))

        return Opening(opening())

    def queue(self, name: str) -> Queue:
        """A message queue."""
        return Queue(self._nodes, name, self._users)

    def topic(self, name: str) -> Topic:
        """A topic, whose messages go to all queues that subscribe to it."""
        return Topic(self._nodes, name, self._users)

    @paged
    async def list_topics(
        self, *, page_size: int = 100, page_token: str = "", readable_only: bool = False
    ) -> Page[TopicInfo]:
        """Topics and their subscriptions, by name; at most 1,000 a page."""
        return await list_topics(self._nodes, page_size, page_token, readable_only=readable_only)

    def schedule(self, name: str) -> Schedule:
        """A schedule, whose message the cluster publishes at the times of a cron expression."""
        return Schedule(self._nodes, name)

    @paged
    async def list_schedules(
        self, *, page_size: int = 100, page_token: str = "", readable_only: bool = False
    ) -> Page[ScheduleInfo]:
        """Schedules by name, without their messages; at most 1,000 a page."""
        method = SCHEDULES.ListSchedules
        request = method.request(page_size=page_size, page_token=page_token, readable_only=readable_only)
        found = await self._nodes.call(method, request)
        return Page(list(map(ScheduleInfo.from_wire, found.schedules)), found.next_page_token)

    def cache(self, namespace: str) -> Cache:
        """The keys of a namespace of the cache."""
        return Cache(self._cache, namespace, self._loads, self._users)

    def admin(self) -> Admin:
        """The cluster's status, its nodes, and its users."""
        return Admin(self._nodes)

    @paged
    async def list_queues(
        self, prefix: str = "", *, page_size: int = 100, page_token: str = "", readable_only: bool = False
    ) -> Page[QueueDefinition]:
        """Queues whose names begin with a prefix, by name; at most 1,000 a page."""
        request = QUEUES.ListQueues.request(
            prefix=prefix, page_size=page_size, page_token=page_token, readable_only=readable_only
        )
        found = await self._nodes.call(QUEUES.ListQueues, request)
        queues = [QueueDefinition.from_wire(queue) for queue in found.queues]
        return Page(queues, found.next_page_token)

    @paged
    async def list_namespaces(
        self, *, page_size: int = 100, page_token: str = "", readable_only: bool = False
    ) -> Page[NamespaceDefinition]:
        """Namespaces of the cache, by name; at most 1,000 a page."""
        request = CACHE.ListNamespaces.request(page_size=page_size, page_token=page_token, readable_only=readable_only)
        found = await self._nodes.call(CACHE.ListNamespaces, request)
        return Page(list(map(NamespaceDefinition.from_wire, found.namespaces)), found.next_page_token)

    async def cache_activity(self) -> CacheActivity:
        """What the cache of this client's node has done, and what it holds."""
        return CacheActivity.from_wire(await self._nodes.call(CACHE.GetActivity, CACHE.GetActivity.request()))

    async def leader(self, election: str) -> Leader | None:
        """Who leads an election, if anybody does."""
        found = await self._nodes.call(LOCKS.GetLock, lock.GetLockRequest(name=election))
        return next((Leader(holder.token, holder.value) for holder in found.lock.holders), None)

    def observe(self, election: str) -> Opening[Observer]:
        """Follow who leads an election."""

        async def opening() -> Observer:
            return Observer(await self.watch(election))

        return Opening(opening())

    def candidate(
        self, election: str, *, ttl: float | timedelta = 10, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Candidate:
        """A candidate that leads whenever it can. It opens sessions by itself, with these options."""
        candidate = Candidate(election, lambda: self.session(ttl=ttl, labels=labels, priority=priority))
        self._users.add(candidate)
        return candidate

    def watch(self, name: str, *, prefix: bool = False, after: Sequence[Position] = ()) -> Opening[Watch]:
        """Follow who holds a lock, or with `prefix` all whose names begin so; `after` another watch's `positions`."""

        async def opening() -> Watch:
            self._nodes.check()
            watch = Watch(self._nodes, {"prefix" if prefix else "name": name}, after)
            self._users.add(watch)
            return watch

        return Opening(opening())

    async def validate(self, name: str, token: int) -> bool:
        """Whether a current holder of the lock has this token: for resources that cannot remember the highest one."""
        answer = await self._nodes.call(LOCKS.Validate, lock.ValidateRequest(name=name, token=token))
        return bool(answer.valid)

    async def get_lock(self, name: str) -> LockInfo:
        """Who holds a lock, and who waits."""
        return LockInfo.from_wire((await self._nodes.call(LOCKS.GetLock, lock.GetLockRequest(name=name))).lock)

    @paged
    async def list_locks(
        self, prefix: str = "", *, page_size: int = 100, page_token: str = "", readable_only: bool = False
    ) -> Page[LockInfo]:
        """Locks that are held or waited for, by name; at most 1,000 a page."""
        request = lock.ListLocksRequest(
            prefix=prefix, page_size=page_size, page_token=page_token, readable_only=readable_only
        )
        found = await self._nodes.call(LOCKS.ListLocks, request)
        return Page(list(map(LockInfo.from_wire, found.locks)), found.next_page_token)

    async def get_session(self, session: str) -> tuple[SessionInfo, list[LockInfo]]:
        """A session, and the first 1,000 locks that it holds or waits for."""
        found = await self._nodes.call(LOCKS.GetSession, lock.GetSessionRequest(session_id=_session_id(session)))
        return SessionInfo.from_wire(found.session), list(map(LockInfo.from_wire, found.locks))

    @paged
    async def list_sessions(self, *, page_size: int = 100, page_token: str = "") -> Page[SessionInfo]:
        """Open sessions, by id; at most 1,000 a page."""
        request = sessions.ListSessionsRequest(page_size=page_size, page_token=page_token)
        found = await self._nodes.call(SESSIONS.ListSessions, request)
        return Page(list(map(SessionInfo.from_wire, found.sessions)), found.next_page_token)

    async def close_session(self, session: str, *, at_once: bool = False) -> float:
        """End somebody else's session, and return for how many seconds it may still hold its locks.

        `at_once` does not wait for its lease: a lock then has two holders until the first has heard of it.
        Needs the right `lock admin *`.
        """
        request = sessions.CloseSessionRequest(session_id=_session_id(session), at_once=at_once)
        return float((await self._nodes.call(SESSIONS.CloseSession, request)).lease_ms / 1000)

    async def deadlocks(self) -> list[Deadlock]:
        """The last 100 deadlocks that were broken, the newest first."""
        found = await self._nodes.call(LOCKS.ListDeadlocks, lock.ListDeadlocksRequest())
        return list(map(Deadlock.from_wire, found.deadlocks))

    async def set_endpoints(self, *endpoints: str) -> None:
        """Follow a cluster that has moved to other addresses. Sessions live on."""
        self._nodes.set_endpoints(list(endpoints))

    async def close(self) -> None:
        """Close everything that was opened with this client, and its connections."""
        if self._channels.is_inherited:
            return
        for ended in await asyncio.gather(*(user.close() for user in self._users), return_exceptions=True):
            if ended is not None:
                _log.warning("not closed in order: %s", ended)
        self._following.cancel()
        await asyncio.wait([self._following])
        await self._channels.close()
        await self._cache.close()

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        await self.close()

    async def _open_session(
        self, ttl: float | timedelta, labels: Mapping[str, str], priority: int, *, batches: bool = False
    ) -> SessionCore:
        ttl_ms = millis("ttl", ttl)
        request = sessions.OpenSessionRequest(ttl_ms=ttl_ms, labels=_with_origin(labels), priority=priority)
        # A repeated request may open a second session; the first then expires unused.
        attempt = await self._nodes.answered(SESSIONS.OpenSession, request, CallOptions(self._nodes.request_timeout))
        opened = attempt.answer
        core = SessionCore(
            self._nodes, opened.session_id, opened.session_secret, opened.ttl_ms / 1000, attempt.sent, batches=batches
        )
        self._users.add(core)
        return core


def _session_id(session: str) -> int:
    with contextlib.suppress(TypeError, ValueError):
        if 0 <= (number := int(session, 16)) < 1 << 64:
            return number
    raise InvalidArgumentError(f"{session!r} is not a session's id: take it from `Session.id` or `list_sessions`")


def _with_origin(labels: Mapping[str, str]) -> dict[str, str]:
    """Add who opens the session, where the caller has not said it."""
    origin = {"host": socket.gethostname(), "process": f"{Path(sys.argv[0]).name or 'python'}/{os.getpid()}"}
    all_labels = dict(labels)
    for name, value in origin.items():
        if len(all_labels) < _MAX_LABELS:
            all_labels.setdefault(name, value[:_MAX_LABEL])
    return all_labels
