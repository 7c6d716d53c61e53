"""The blocking client: the same as the one for asyncio, whose calls wait.

Invariant: nothing is decided here. Any thread may use any of these objects.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from datetime import timedelta
from functools import partial
from pathlib import Path
from threading import Event as StopEvent
from types import TracebackType
from typing import Any, Self, overload

from lockstep import aio, thread_worker
from lockstep.arguments import as_bytes
from lockstep.background import Face, blocking, call_soon, each, wait_for
from lockstep.blocking_locks import Candidate, Hold, Job, Leadership, Lock, Observer, Run, Session, Watch, taking
from lockstep.closable import Closable, Leased
from lockstep.errors import LockstepError
from lockstep.events import CacheEvent, Position
from lockstep.handlers import check_handler
from lockstep.queues.sending import Sending, SendWindow

__all__ = [
    "Admin",
    "Cache",
    "CacheWatch",
    "Candidate",
    "Client",
    "Consumer",
    "Delivery",
    "Hold",
    "Job",
    "Leadership",
    "Lock",
    "Observer",
    "Producer",
    "Queue",
    "Run",
    "Schedule",
    "Session",
    "Topic",
    "Watch",
    "connect",
]

# Most messages without an answer: a full request, and the next one.
_MAX_SENT = 8_192


class Producer(Closable[aio.Producer]):
    """Sends messages to one queue."""

    publish = blocking(aio.Producer.publish)
    flush = blocking(aio.Producer.flush)

    def __init__(self, inner: aio.Producer) -> None:
        """Begin with nothing to send."""
        super().__init__(inner)
        self._window = SendWindow(_MAX_SENT)

    def send(self, message: aio.Message | bytes | str) -> Future[aio.Published]:
        """Give a message to the producer, and return what resolves when it is stored.

        For throughput, send many before you look at what became of them. Failures are logged too.
        """
        inner = self.inner
        if not isinstance(message, aio.Message):
            message = as_bytes("a message", message)
        self._window.acquire()
        answer = Sending(self._window.release)
        call_soon(partial(answer.start, inner, message))
        return answer


class Delivery(Leased[aio.Delivery]):
    """A message, and the lease on it. A `with` block acknowledges it, or has it tried again after an exception."""

    ack = blocking(aio.Delivery.ack)
    nack = blocking(aio.Delivery.nack)
    reject = blocking(aio.Delivery.reject)

    @property
    def message(self) -> aio.Message:
        """The message."""
        return self.inner.message

    @property
    def data(self) -> bytes:
        """What the message says."""
        return self.inner.data

    @property
    def attempts(self) -> int:
        """How often it was tried before."""
        return self.inner.attempts

    @property
    def partition(self) -> int:
        """Where the message is."""
        return self.inner.partition

    @property
    def sequence(self) -> int:
        """Its place in the partition."""
        return self.inner.sequence

    @property
    def age(self) -> float:
        """How long ago it was published, in seconds, as of its delivery."""
        return self.inner.age

    @property
    def origin(self) -> aio.Origin | None:
        """In a dead-letter queue: where it was given up, and why."""
        return self.inner.origin

    @property
    def is_leased(self) -> bool:
        """False if another consumer may have the message by now."""
        return self.inner.is_leased

    def set_follow_up(self, queue_name: str, message: aio.Message | bytes | str) -> None:
        """Have the acknowledgement publish a message to a queue, exactly once; see `lockstep.aio.Delivery`."""
        self.inner.set_follow_up(queue_name, message)

    def __enter__(self) -> Self:
        """Handle it in a block. It must still be leased, and guard no block of another thread."""
        super().__enter__()
        self.inner._enter_span()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Settle it, unless the block did."""
        try:
            super().__exit__(kind, error, trace)
        finally:
            self.inner._exit_span(error)


class Consumer(Closable[aio.Consumer]):
    """Takes messages from one queue: iterate over it, or call `receive`. Several threads may share it."""

    drain = blocking(aio.Consumer.drain)

    def receive(self, timeout: float | timedelta | None = None) -> Delivery | None:
        """The next message; None if none comes within `timeout` seconds."""
        delivery = wait_for(self.inner.receive(timeout))
        return None if delivery is None else Delivery(delivery)

    def receive_many(
        self, limit: int, timeout: float | timedelta | None = None, *, linger: float | timedelta = 0.05
    ) -> list[Delivery]:
        """Up to `limit` messages; see `lockstep.aio.Consumer.receive_many`."""
        return list(map(Delivery, wait_for(self.inner.receive_many(limit, timeout, linger=linger))))

    def ack_many(self, deliveries: Iterable[Delivery]) -> None:
        """Acknowledge several messages at once. If that fails for some, raise the first error."""
        wait_for(self.inner.ack_many([delivery.inner for delivery in deliveries]))

    def __iter__(self) -> Iterator[Delivery]:
        """Take one message after another, until the consumer is closed."""
        while (delivery := self.receive()) is not None:
            yield delivery

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it. After an exception, messages that the block took and did not settle count as failed."""
        if not self._is_inherited:
            wait_for(self.inner.__aexit__(kind, error, trace))


class Queue(Face[aio.Queue]):
    """One queue."""

    create = blocking(aio.Queue.create)
    declare = blocking(aio.Queue.declare)
    describe = blocking(aio.Queue.describe)
    topics = blocking(aio.Queue.topics)
    update = blocking(aio.Queue.update)
    pause = blocking(aio.Queue.pause)
    resume = blocking(aio.Queue.resume)
    delete = blocking(aio.Queue.delete)
    consumers = blocking(aio.Queue.consumers)
    peek = blocking(aio.Queue.peek)
    purge = blocking(aio.Queue.purge)
    cancel_delayed = blocking(aio.Queue.cancel_delayed)
    depth = blocking(aio.Queue.depth)
    dead_letters = blocking(aio.Queue.dead_letters)
    redrive = blocking(aio.Queue.redrive)
    redrive_dead_letter = blocking(aio.Queue.redrive_dead_letter)
    delete_dead_letter = blocking(aio.Queue.delete_dead_letter)
    purge_dead_letters = blocking(aio.Queue.purge_dead_letters)

    @property
    def name(self) -> str:
        """Its name."""
        return self.inner.name

    def producer(self) -> Producer:
        """Send messages to it."""
        return Producer(wait_for(self.inner.producer()))

    def consumer(self, concurrency: int = 16) -> Consumer:
        """Take messages from it, as many at a time as you ask for, up to `concurrency`: 1 to 65,536."""
        return Consumer(wait_for(self.inner.consumer(concurrency)))

    def work(
        self, handler: Callable[[Delivery], object], *, concurrency: int = 16, stop: StopEvent | None = None
    ) -> None:
        """Run `handler` on each message, in `concurrency` threads, until SIGTERM or SIGINT; or until `stop` is set.

        A message is acknowledged when its handler returns, unless that has settled it. After an exception it is logged,
        and tried again after the queue's backoff. So it is at the queue's `attempt_timeout`, but its handler runs on.

        When it stops, what was not begun is given back and running handlers are awaited. A second signal does not wait.
        One signal stops all workers of the process, provided that one runs in the main thread; otherwise pass `stop`.
        """
        check_handler(handler, is_blocking=True)
        thread_worker.work(self.inner, lambda delivery: handler(Delivery(delivery)), concurrency, stop)


class CacheWatch(Closable[aio.CacheWatch]):
    """The changes of a prefix: iterate over it."""

    def __iter__(self) -> Iterator[CacheEvent]:
        """Take one event after another, until the watch is closed."""
        return each(self.inner)


class Topic(Face[aio.Topic]):
    """One topic."""

    create = blocking(aio.Topic.create)
    delete = blocking(aio.Topic.delete)
    describe = blocking(aio.Topic.describe)
    subscribe = blocking(aio.Topic.subscribe)
    unsubscribe = blocking(aio.Topic.unsubscribe)

    def producer(self) -> Producer:
        """Send messages to all its subscriptions."""
        return Producer(wait_for(self.inner.producer()))


class Schedule(Face[aio.Schedule]):
    """One schedule; see `lockstep.aio.Schedule`."""

    put = blocking(aio.Schedule.put)
    describe = blocking(aio.Schedule.describe)
    pause = blocking(aio.Schedule.pause)
    resume = blocking(aio.Schedule.resume)
    delete = blocking(aio.Schedule.delete)

    @property
    def name(self) -> str:
        """Its name."""
        return self.inner.name


class Cache(Face[aio.Cache]):
    """The keys of one namespace; see `lockstep.aio.Cache`."""

    create = blocking(aio.Cache.create)
    declare = blocking(aio.Cache.declare)
    describe = blocking(aio.Cache.describe)
    update = blocking(aio.Cache.update)
    delete_namespace = blocking(aio.Cache.delete_namespace)
    ttl = blocking(aio.Cache.ttl)
    scan = blocking(aio.Cache.scan)
    elements = blocking(aio.Cache.elements)
    inspect = blocking(aio.Cache.inspect)
    put = blocking(aio.Cache.put)
    delete = blocking(aio.Cache.delete)
    increment = blocking(aio.Cache.increment)
    touch = blocking(aio.Cache.touch)
    transact = blocking(aio.Cache.transact)

    @property
    def namespace(self) -> str:
        """The name of the namespace."""
        return self.inner.namespace

    @property
    def near_cache_stats(self) -> aio.NearCacheStats:
        """What the near cache did, and has; all zero without one."""
        return self.inner.near_cache_stats

    def with_near_cache(self, capacity: int) -> Cache:
        """The same keys, of which up to `capacity` bytes are kept in this process; see `lockstep.aio.Cache`."""
        inner = self.inner

        async def on_the_loop() -> aio.Cache:
            return inner.with_near_cache(capacity)

        return Cache(wait_for(on_the_loop()))

    def get(self, key: bytes | str) -> aio.Entry | None:
        """The value of a key, with its version; None if it has none."""
        # A hit stays in this thread: the way to the loop and back would take most of its time.
        copy = self.inner.near_copy(key)
        return wait_for(self.inner.get(key)) if copy is None else copy.entry

    def get_many(self, keys: Iterable[bytes | str]) -> list[aio.Entry | None]:
        """The values of several keys, in their order. Each is read by itself."""
        # A generator runs here, not on the loop: it may block.
        return wait_for(self.inner.get_many(keys if isinstance(keys, bytes | str) else list(keys)))

    def put_many(
        self,
        entries: Mapping[Any, bytes | str] | Iterable[tuple[bytes | str, bytes | str]],
        *,
        ttl: float | timedelta | None = None,
    ) -> None:
        """Give several keys their values. Each is written by itself: after an error, the others may be written."""
        wait_for(self.inner.put_many(list(entries.items() if isinstance(entries, Mapping) else entries), ttl=ttl))

    @overload
    def get_or_load(
        self,
        key: bytes | str,
        load: Callable[[], bytes | str],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        share_errors: bool = True,
    ) -> bytes: ...

    @overload
    def get_or_load(
        self,
        key: bytes | str,
        load: Callable[[], bytes | str | None],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        share_errors: bool = True,
    ) -> bytes | None: ...

    def get_or_load(
        self,
        key: bytes | str,
        load: Callable[[], bytes | str | None],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        share_errors: bool = True,
    ) -> bytes | None:
        """The value of a key. If it has none, one caller among all processes runs `load`, in its own thread.

        See `lockstep.aio.Cache.get_or_load`.
        """
        unreadable = failure = None
        try:
            if (entry := self.get(key)) is not None:
                return entry.value
        except LockstepError as error:
            unreadable = error
        miss = self.inner.begin_load(key, ttl, timeout)
        try:
            if (entry := wait_for(miss.wait(unreadable, share_errors=share_errors))) is not None:
                return entry.value
            if not miss.must_load:
                return None
            with miss.loading():
                loaded = load()
            return wait_for(miss.store(loaded))
        except Exception as error:
            failure = error if share_errors else None
            raise
        finally:
            wait_for(miss.end(failure))

    def watch(self, prefix: bytes | str = b"") -> CacheWatch:
        """Follow the keys that begin with a prefix. Scan once this has returned, and no change slips through."""
        return CacheWatch(wait_for(self.inner.watch(prefix)))


class Admin(Face[aio.Admin]):
    """What operators do; see `lockstep.aio.Admin`."""

    status = blocking(aio.Admin.status)
    drain_node = blocking(aio.Admin.drain_node)
    activate_node = blocking(aio.Admin.activate_node)
    replace_node = blocking(aio.Admin.replace_node)
    remove_node = blocking(aio.Admin.remove_node)
    transfer_leaders = blocking(aio.Admin.transfer_leaders)
    finalize_upgrade = blocking(aio.Admin.finalize_upgrade)
    who_am_i = blocking(aio.Admin.who_am_i)
    users = blocking(aio.Admin.users)
    put_user = blocking(aio.Admin.put_user)
    delete_user = blocking(aio.Admin.delete_user)
    roles = blocking(aio.Admin.roles)
    put_role = blocking(aio.Admin.put_role)
    delete_role = blocking(aio.Admin.delete_role)
    add_token = blocking(aio.Admin.add_token)
    revoke_token = blocking(aio.Admin.revoke_token)
    quotas = blocking(aio.Admin.quotas)
    put_quota = blocking(aio.Admin.put_quota)
    delete_quota = blocking(aio.Admin.delete_quota)


class Client(Closable[aio.Client]):
    """A client of one cluster, made by `connect`."""

    lock = taking(aio.Client.lock, Lock)
    semaphore = taking(aio.Client.semaphore, Hold)
    leader = blocking(aio.Client.leader)
    validate = blocking(aio.Client.validate)
    resize_semaphore = blocking(aio.Client.resize_semaphore)
    get_lock = blocking(aio.Client.get_lock)
    list_topics = blocking(aio.Client.list_topics)
    list_schedules = blocking(aio.Client.list_schedules)
    list_locks = blocking(aio.Client.list_locks)
    get_session = blocking(aio.Client.get_session)
    list_sessions = blocking(aio.Client.list_sessions)
    close_session = blocking(aio.Client.close_session)
    deadlocks = blocking(aio.Client.deadlocks)
    list_queues = blocking(aio.Client.list_queues)
    list_namespaces = blocking(aio.Client.list_namespaces)
    cache_activity = blocking(aio.Client.cache_activity)
    set_endpoints = blocking(aio.Client.set_endpoints)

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
        """A job that runs once for each period, across all processes; see `lockstep.aio.Client.job`."""
        return Job(
            self.inner.job(
                name,
                every=every,
                offset=offset,
                cron=cron,
                time_zone=time_zone,
                start_with_next=start_with_next,
                catch_up=catch_up,
                max_hold=max_hold,
            )
        )

    def session(
        self, *, ttl: float | timedelta = 10, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Session:
        """Open a session, which holds locks; see `lockstep.aio.Client.session`."""
        return Session(wait_for(self.inner.session(ttl=ttl, labels=labels, priority=priority)))

    def watch(self, name: str, *, prefix: bool = False, after: Sequence[Position] = ()) -> Watch:
        """Follow who holds a lock, or with `prefix` all whose names begin so; `after` another watch's `positions`."""
        return Watch(wait_for(self.inner.watch(name, prefix=prefix, after=after)))

    def observe(self, election: str) -> Observer:
        """Follow who leads an election."""
        return Observer(wait_for(self.inner.observe(election)))

    def candidate(
        self, election: str, *, ttl: float | timedelta = 10, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Candidate:
        """A candidate that leads whenever it can. It opens sessions by itself, with these options."""
        return Candidate(self.inner.candidate(election, ttl=ttl, labels=labels, priority=priority))

    def queue(self, name: str) -> Queue:
        """A message queue."""
        return Queue(self.inner.queue(name))

    def topic(self, name: str) -> Topic:
        """A topic, whose messages go to all queues that subscribe to it."""
        return Topic(self.inner.topic(name))

    def schedule(self, name: str) -> Schedule:
        """A schedule, whose message the cluster publishes at the times of a cron expression."""
        return Schedule(self.inner.schedule(name))

    def cache(self, namespace: str) -> Cache:
        """The keys of a namespace of the cache."""
        return Cache(self.inner.cache(namespace))

    def admin(self) -> Admin:
        """The cluster's status, its nodes, and its users."""
        return Admin(self.inner.admin())


def connect(
    *endpoints: str,
    only_endpoints: bool = False,
    request_timeout: float | timedelta = 10,
    authority: Path | str | None = None,
    certificate: Path | str | None = None,
    key: Path | str | None = None,
    token_file: Path | str | None = None,
    token: str | None = None,
) -> Client:
    """Connect to a cluster, and wait until a node has answered; see `lockstep.aio.connect` for the options."""
    opening = aio.connect(
        *endpoints,
        only_endpoints=only_endpoints,
        request_timeout=request_timeout,
        authority=authority,
        certificate=certificate,
        key=key,
        token_file=token_file,
        token=token,
    )
    return Client(wait_for(opening))
