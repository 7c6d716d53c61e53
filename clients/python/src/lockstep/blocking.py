"""The blocking client: the same as the one for asyncio, whose calls wait.

Invariant: nothing is decided here. Any thread may use any of these objects.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from concurrent.futures import Future
from pathlib import Path
from threading import BoundedSemaphore
from types import TracebackType
from typing import Self, TypeVar

from lockstep import aio
from lockstep.arguments import as_bytes
from lockstep.background import Face, begin, blocking, each, wait_for
from lockstep.events import Event, Position

__all__ = [
    "Cache",
    "Candidate",
    "Client",
    "Consumer",
    "Delivery",
    "Hold",
    "Leadership",
    "Lock",
    "Observer",
    "Producer",
    "Queue",
    "Session",
    "Watch",
    "connect",
]

C = TypeVar("C", aio.Client, aio.Session, aio.Producer, aio.Consumer, aio.Watch, aio.Observer, aio.Candidate)
H = TypeVar("H", bound=aio.Hold)

# Most messages without an answer: a full request, and the next one.
_MAX_SENT = 8_192


class _Closable(Face[C]):
    """Something that a `with` block closes."""

    def close(self) -> None:
        """Close it, and everything that was opened with it. What a fork has inherited is left to the parent."""
        if not self._is_inherited:
            wait_for(self.inner.close())

    def __enter__(self) -> Self:
        """Use it for a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        self.close()


class _Held(Face[H]):
    """What a session holds. A `with` block gives it back, and raises `SessionLostError` if it was lost before."""

    renew = blocking(aio.Hold.renew)
    wait_lost = blocking(aio.Hold.wait_lost)

    @property
    def name(self) -> str:
        """What is held; the first name if there are several."""
        return self.inner.name

    @property
    def token(self) -> int:
        """The fencing token of `name`: greater than that of every earlier grant. Send it with each write."""
        return self.inner.token

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing token of each name."""
        return self.inner.tokens

    @property
    def is_held(self) -> bool:
        """False once it is released, or somebody else may have it. It looks at the clock, so a pause is no matter."""
        return self.inner.is_held

    def release(self) -> None:
        """Give it back. That goes on in the background if no answer comes in time."""
        wait_for(self.inner.release())

    def __enter__(self) -> Self:
        """Hold it for a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Give it back, or say that it was lost."""
        wait_for(self.inner.leave(error))


class Hold(_Held[aio.Hold]):
    """Permits of a semaphore."""


class Lock(_Held[aio.Lock]):
    """One or several locks, each shared or exclusive."""

    upgrade = blocking(aio.Lock.upgrade)
    downgrade = blocking(aio.Lock.downgrade)

    @property
    def is_shared(self) -> bool:
        """Whether others may hold `name` too."""
        return self.inner.is_shared

    def split(self) -> "list[Lock]":
        """One lock for each name, to release or convert separately. They take the place of this one."""

        async def on_the_loop() -> list[aio.Lock]:
            return self.inner.split()

        return [Lock(one) for one in wait_for(on_the_loop())]


class Leadership(_Held[aio.Leadership]):
    """The lead of an election."""

    proclaim = blocking(aio.Leadership.proclaim)


class Session(_Closable[aio.Session]):
    """An open session; see `lockstep.aio.Session` for the options of its requests."""

    barrier = blocking(aio.Session.barrier)
    wait_lost = blocking(aio.Session.wait_lost)

    @property
    def id(self) -> str:
        """Its id, as `lockstepctl session ls` shows it."""
        return self.inner.id

    @property
    def is_alive(self) -> bool:
        """False once somebody else may have what it held."""
        return self.inner.is_alive

    def lock(self, *names: str, shared: bool | Set[str] = False, timeout: float | None = None, owner: str = "") -> Lock:
        """Take a lock, or several at once, all or nothing. A shared one excludes exclusive ones only."""
        return Lock(wait_for(self.inner.lock(*names, shared=shared, timeout=timeout, owner=owner)))

    def semaphore(
        self, name: str, size: int, *, permits: int = 1, timeout: float | None = None, owner: str = ""
    ) -> Hold:
        """Take permits of a semaphore of `size`, which must be the same for everybody who uses the name."""
        return Hold(wait_for(self.inner.semaphore(name, size, permits=permits, timeout=timeout, owner=owner)))

    def lead(
        self, election: str, value: bytes | str = b"", *, timeout: float | None = None, owner: str = ""
    ) -> Leadership:
        """Wait to lead an election, and publish a value from that moment, such as an address: at most 4,096 bytes."""
        return Leadership(wait_for(self.inner.lead(election, value, timeout=timeout, owner=owner)))


class Watch(_Closable[aio.Watch]):
    """The holders of locks, and then every change of them: iterate over it."""

    @property
    def positions(self) -> list[Position]:
        """How far you have read: another watch can go on `after` these."""
        return self.inner.positions

    def __iter__(self) -> Iterator[Event]:
        """Take one event after another, until the watch is closed."""
        return each(self.inner)


class Observer(_Closable[aio.Observer]):
    """Who leads now, and then each change of the leader or its value: iterate over it."""

    def __iter__(self) -> Iterator[aio.Leader | None]:
        """Take one leader after another, until the observer is closed. None says that nobody leads."""
        return each(self.inner)


class Candidate(_Closable[aio.Candidate]):
    """Stands in an election, and opens a new session whenever it has lost one."""

    def lead(self, value: bytes | str = b"") -> Leadership:
        """Wait to lead, however long the cluster is away. Call it again when the leadership is over."""
        return Leadership(wait_for(self.inner.lead(value)))


class Producer(_Closable[aio.Producer]):
    """Sends messages to one queue."""

    publish = blocking(aio.Producer.publish)
    flush = blocking(aio.Producer.flush)

    def __init__(self, inner: aio.Producer) -> None:
        """Begin with nothing to send."""
        super().__init__(inner)
        self._places = BoundedSemaphore(_MAX_SENT)

    def send(self, message: aio.Message | bytes | str) -> Future[aio.Published]:
        """Give a message to the producer, and return what resolves when it is stored.

        For throughput, send many before you look at what became of them.
        """
        inner = self.inner
        if not isinstance(message, aio.Message):
            message = as_bytes("a message", message)
        self._places.acquire()
        answer = begin(inner.publish(message))
        answer.add_done_callback(lambda _: self._places.release())
        return answer


class Delivery(Face[aio.Delivery]):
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
    def origin(self) -> aio.Origin | None:
        """In a dead-letter queue: where it was given up, and why."""
        return self.inner.origin

    @property
    def is_leased(self) -> bool:
        """False if another consumer may have the message by now."""
        return self.inner.is_leased

    def __enter__(self) -> Self:
        """Handle it in a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Settle it, unless the block did."""
        wait_for(self.inner.leave(error))


class Consumer(_Closable[aio.Consumer]):
    """Takes messages from one queue: iterate over it, or call `receive`. Several threads may share it."""

    def receive(self, timeout: float | None = None) -> Delivery | None:
        """The next message; None if none comes within `timeout` seconds."""
        delivery = wait_for(self.inner.receive(timeout))
        return None if delivery is None else Delivery(delivery)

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
    delete = blocking(aio.Queue.delete)
    depth = blocking(aio.Queue.depth)
    dead_letters = blocking(aio.Queue.dead_letters)
    redrive = blocking(aio.Queue.redrive)
    redrive_dead_letter = blocking(aio.Queue.redrive_dead_letter)
    delete_dead_letter = blocking(aio.Queue.delete_dead_letter)
    purge_dead_letters = blocking(aio.Queue.purge_dead_letters)

    def producer(self) -> Producer:
        """Send messages to it."""
        return Producer(wait_for(self.inner.producer()))

    def consumer(self, concurrency: int = 16) -> Consumer:
        """Take messages from it, as many at a time as you ask for, up to `concurrency`: 1 to 65,536."""
        return Consumer(wait_for(self.inner.consumer(concurrency)))


class Cache(Face[aio.Cache]):
    """The keys of one namespace; see `lockstep.aio.Cache`."""

    create = blocking(aio.Cache.create)
    get = blocking(aio.Cache.get)
    put = blocking(aio.Cache.put)
    delete = blocking(aio.Cache.delete)
    increment = blocking(aio.Cache.increment)
    touch = blocking(aio.Cache.touch)


class Client(_Closable[aio.Client]):
    """A client of one cluster, made by `connect`."""

    leader = blocking(aio.Client.leader)
    validate = blocking(aio.Client.validate)
    get_lock = blocking(aio.Client.get_lock)
    list_locks = blocking(aio.Client.list_locks)
    get_session = blocking(aio.Client.get_session)
    list_sessions = blocking(aio.Client.list_sessions)
    close_session = blocking(aio.Client.close_session)
    deadlocks = blocking(aio.Client.deadlocks)
    set_endpoints = blocking(aio.Client.set_endpoints)

    def session(self, *, ttl: float = 10, labels: Mapping[str, str] | None = None, priority: int = 0) -> Session:
        """Open a session, which holds locks; see `lockstep.aio.Client.session`."""
        return Session(wait_for(self.inner.session(ttl=ttl, labels=labels, priority=priority)))

    def watch(self, name: str, *, prefix: bool = False, after: Sequence[Position] = ()) -> Watch:
        """Follow who holds a lock, or with `prefix` all whose names begin so; `after` another watch's `positions`."""
        return Watch(wait_for(self.inner.watch(name, prefix=prefix, after=after)))

    def observe(self, election: str) -> Observer:
        """Follow who leads an election."""
        return Observer(wait_for(self.inner.observe(election)))

    def candidate(
        self, election: str, *, ttl: float = 10, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Candidate:
        """A candidate that leads whenever it can. It opens sessions by itself, with these options."""
        return Candidate(self.inner.candidate(election, ttl=ttl, labels=labels, priority=priority))

    def queue(self, name: str) -> Queue:
        """A message queue."""
        return Queue(self.inner.queue(name))

    def cache(self, namespace: str) -> Cache:
        """The keys of a namespace of the cache."""
        return Cache(self.inner.cache(namespace))


def connect(
    *endpoints: str,
    only_endpoints: bool = False,
    request_timeout: float = 10,
    authority: Path | str | None = None,
    certificate: Path | str | None = None,
    key: Path | str | None = None,
    token_file: Path | str | None = None,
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
    )
    return Client(wait_for(opening))
