"""The kinds of client that take a node's memory. Most crowd the first node, which the drill never stops.

A node lets some kinds wait, or disconnects them, instead of refusing. Those ask for at least all of its memory.

Invariant: such a client may be refused or disconnected, but an answer that it gets must be right.
"""

import contextlib
import http.client
import itertools
import json
import resource
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, ClassVar

import grpc
from kind import Access, Kind
from limited import resident_bytes
from lockstep import RefusedError
from lockstep.connection.wire import CACHE, QUEUES
from lockstep.errors import refusal_of_call
from native import NAME
from resp import ANY, Batch, Connection, Outcome, is_error, page_name, value
from rpc import failures

MIB = 1 << 20
# This process needs some files of its own.
_SPARE_FILES = 500


def _most_sockets() -> int:
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0] - _SPARE_FILES


class Clients(Kind):
    """They leave by closing their connections."""

    def empty(self) -> None:
        """Disconnect them all."""
        self.access.close()


class Crowd(Clients):
    """Clients that come once, in a fixed number."""

    def arrive(self) -> int:
        """Let them come, and return how many they are."""
        raise NotImplementedError

    def fill(self) -> None:
        """Only the first call does anything."""
        self.count = self.count or self.arrive()

    def work(self) -> None:
        """Small requests are still served."""
        self.access.insist(self.access.redis(), Batch([(("SET", "small", "v"), "+OK"), (("GET", "small"), b"v")]))

    def add(self) -> Outcome:
        """Try a large request with a large reply, which need the buffers that the crowd had."""
        with contextlib.closing(self.access.redis()) as redis:
            return redis.run(Batch([(("ECHO", b"e" * 2 * MIB), b"e" * 2 * MIB)]))

    def at_once(self, calls: list[Callable[[], bool]]) -> int:
        """Make all calls at the same time. Each returns whether it was served."""
        start = threading.Barrier(len(calls))

        def call(it: Callable[[], bool]) -> bool:
            start.wait()
            return it()

        with ThreadPoolExecutor(len(calls)) as threads:
            served = sum(threads.map(call, calls))
        self.access.report.figure("served", served, "count")
        assert served, "none was served"
        return len(calls)


class IdleConnections(Clients):
    """Redis connections that have each read 100 kB."""

    # The ports share the limit of open files evenly.
    settings: ClassVar[Mapping[str, str]] = {"SQS_LISTEN": ""}
    MEASURED = 5_000

    def __init__(self, access: Access) -> None:
        """Store the value."""
        super().__init__(access)
        access.insist(access.redis(), Batch([(("SET", "k", value(0, 100_000)), "+OK")]))
        self._read = Batch([(("GET", "k"), value(0, 100_000))])
        self._before = resident_bytes(access.cluster.pids[0])
        self._open: list[Connection] = []

    def add(self) -> Outcome:
        """Open one. A node refuses a connection by closing it."""
        if len(self._open) >= _most_sockets() or (redis := self.access.redis()).run(self._read) is not Outcome.DONE:
            return Outcome.REFUSED
        self._open.append(redis)
        self.count += 1
        if self.count == self.MEASURED:
            grown = resident_bytes(self.access.cluster.pids[0]) - self._before
            self.access.report.figure(f"memory_of_{self.MEASURED}", grown / MIB, "MiB", goal=80)
        return Outcome.DONE

    def work(self) -> None:
        """All ask at once, and then all read."""
        if self.count < self.MEASURED:
            self.access.report.say(f"too few to measure {self.MEASURED}: raise --mib, or the limit of open files")
        for redis in self._open:
            redis.send("GET", "k")
        served = 0
        for redis in self._open:
            with contextlib.suppress(OSError):
                found = redis.ask("PING")[0]
                assert is_error(found, "-TRYAGAIN") or len(found) == 100_000, f"GET gave {found!r:.100}"
                served += not is_error(found)
        self.access.report.figure("served", served, "count")
        assert served, "none was served"

    def empty(self) -> None:
        """Disconnect them all."""
        super().empty()
        self._open.clear()


class SlowReaders(Crowd):
    """They ask for a list of 8 MiB, and never read it."""

    SECONDS = 10

    def arrive(self) -> int:
        """Their replies would take twice the node's memory. Stay while the node gives the first ones their turns."""
        redis = self.access.redis()
        for _ in range(8):
            self.access.insist(redis, Batch([(("RPUSH", "list", *[b"e" * 1_024] * 1_024), ANY)]))
        readers = [self.access.redis() for _ in range(self.access.mib // 4)]
        for reader in readers:
            reader.open().setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        for reader in readers:
            reader.send("LRANGE", "list", 0, -1)
        time.sleep(self.SECONDS)
        return len(readers)


class LargeReads(Crowd):
    """Single commands and pipelines on values that together are larger than the node's memory."""

    def arrive(self) -> int:
        """Store the values, and read them all at once."""
        redis, data, keys = self.access.redis(), b"v" * MIB, range(self.access.mib + 64)
        for key in keys:
            self.access.insist(redis, Batch([(("SET", key, data), "+OK")]))
        self.access.insist(redis, Batch([(("EXISTS", *keys), len(keys))]))
        self.access.insist(redis, Batch((("STRLEN", key), MIB) for key in keys))
        self.access.insist(redis, Batch((("GETRANGE", key, 0, 0), b"v") for key in keys))
        assert is_error(redis.ask("MGET", *keys)[0])
        return 1


class LargeRequests(Crowd):
    """Simultaneous writes of 2 MiB, over the Redis port and gRPC. One in ten stores its value."""

    def arrive(self) -> int:
        """Together they are as large as the node's memory."""
        data, rpc = b"v" * 2 * MIB, self.access.rpc()
        rpc(CACHE.CreateNamespace, name=NAME, settings={"max_value_bytes": len(data)})
        store, miss = Batch([(("SET", "k", data), "+OK")]), Batch([(("SET", "absent", data, "XX"), None)])

        def put() -> bool:
            try:
                answer = rpc.once(CACHE.Put, namespace=NAME, key=b"absent", value=data, condition={"present": True})
            except RefusedError as error:
                if not error.is_transient:
                    raise
                return False
            assert not answer.written
            return True

        def send(batch: Batch) -> Callable[[], bool]:
            redis = self.access.redis()
            redis.open()
            return lambda: redis.run(batch) is Outcome.DONE

        count = min(self.access.mib // 2, 1_000)
        return self.at_once([put if nth % 4 == 1 else send(miss if nth % 10 else store) for nth in range(count)])


class DeafSubscribers(Crowd):
    """Subscribers that do not read. Each has its own channel, because a shared message is stored only once."""

    MESSAGE_BYTES = 256 << 10

    def arrive(self) -> int:
        """Publish as much as the node has memory, 16 MiB for each."""
        channels = [f"channel:{nth}" for nth in range(self.access.mib // 16)]
        for channel in channels:
            subscriber = self.access.redis()
            subscriber.open().setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            assert subscriber.ask("SUBSCRIBE", channel) == [[b"subscribe", channel.encode(), 1]]
        redis = self.access.redis()
        for channel in channels:
            batch = Batch([(("PUBLISH", channel, b"m" * self.MESSAGE_BYTES), ANY)] * 4)
            for _ in range(16):
                self.access.insist(redis, batch)
        (counts,) = redis.ask("PUBSUB", "NUMSUB", *channels)
        self.access.report.figure("disconnected", counts[1::2].count(0), "count")
        return len(channels)

    def work(self) -> None:
        """A subscriber that reads still gets its messages."""
        subscriber = self.access.redis()
        subscriber.ask("SUBSCRIBE", "heard")
        self.access.insist(self.access.redis(node=-1), Batch([(("PUBLISH", "heard", "m"), 1)]))
        subscriber.skip_to([b"message", b"heard", b"m"])


class Patterns(Clients):
    """Subscriptions to patterns, of which the first thousand have no prefix and must be tried on every message."""

    PER_COMMAND = 5_000

    def __init__(self, access: Access) -> None:
        """Subscribe to those."""
        super().__init__(access)
        self._first = access.redis()
        assert len(self._first.ask("PSUBSCRIBE", *(f"*:{nth}:mail" for nth in range(1_000)))) == 1_000

    def add(self) -> Outcome:
        """Subscribe to more on a new connection."""
        redis = self.access.redis()
        patterns = [f"app:user:{nth}:*" for nth in range(self.count, self.count + self.PER_COMMAND)]
        replies = redis.ask("PSUBSCRIBE", *patterns)
        if any(map(is_error, replies)):
            redis.close()
            return Outcome.REFUSED
        assert len(replies) == len(patterns)
        self.count += len(patterns)
        return Outcome.DONE

    def work(self) -> None:
        """Publish on every node at once, to channels that one pattern of each sort matches."""
        batch = Batch((("PUBLISH", f"app:user:{nth}:mail", "m"), 2) for nth in range(1_000))
        publishers = [self.access.redis(node) for node in range(len(self.access.cluster.pids))]
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda redis: self.access.insist(redis, batch), publishers))
        self._first.skip_to([b"pmessage", b"*:999:mail", b"app:user:999:mail", b"m"])


class BlockedReaders(Clients):
    """Clients of all nodes that each wait in `XREAD` on many streams of their own. The leader holds them all."""

    STREAMS = 1_000
    AT_ONCE = 12

    def __init__(self, access: Access) -> None:
        """Create the database."""
        super().__init__(access)
        self._redis = access.redis()
        access.insist(self._redis, Batch([(("SET", "small", "v"), "+OK")]))
        self._waiting: dict[int, Connection] = {}
        self._numbers = itertools.count()

    def add(self) -> Outcome:
        """Let some more wait."""
        for nth in itertools.islice(self._numbers, self.AT_ONCE):
            reader = self._waiting[nth] = self.access.redis(nth % len(self.access.cluster.pids))
            streams = [f"stream:{nth}:{stream}" for stream in range(self.STREAMS)]
            reader.send("XREAD", "BLOCK", 0, "STREAMS", *streams, *"$" * self.STREAMS)
        arrived = len(self._waiting)
        self.access.wait("all wait or are refused", self._have_settled)
        self.count = len(self._waiting)
        return Outcome.DONE if self.count == arrived else Outcome.REFUSED

    def work(self) -> None:
        """Some get an entry."""
        for nth in list(self._waiting)[: self.AT_ONCE]:
            stream = f"stream:{nth}:0"
            self.access.insist(self._redis, Batch([(("DEL", stream), ANY), (("XADD", stream, 1, "f", "v"), b"1-0")]))
            self._waiting.pop(nth).skip_to([b"f", b"v"])

    def empty(self) -> None:
        """Disconnect them all."""
        super().empty()
        self._waiting.clear()

    def _have_settled(self) -> bool:
        for nth, reader in list(self._waiting.items()):
            poller = select.poll()
            poller.register(reader.open(), select.POLLIN)
            if poller.poll(0):
                # A node that restarts closes its connections.
                with contextlib.closing(self._waiting.pop(nth)), contextlib.suppress(OSError):
                    reply = reader.ask("PING")[0]
                    assert is_error(reply, "-OOM", "-TRYAGAIN"), f"XREAD gave {reply!r:.100}"
        return b"blocked_clients:%d\r" % len(self._waiting) in self._redis.ask("INFO", "clients")[0]


class TrackingClients(Crowd):
    """Clients that hear of all keys and do not read, and one `MSET` of many keys."""

    # The ports share the limit of open files evenly.
    settings: ClassVar[Mapping[str, str]] = {"SQS_LISTEN": ""}
    KEYS = 4_000

    def arrive(self) -> int:
        """A copy of the names for each would take all of the node's memory."""
        keys, count = [b"%036d" % nth for nth in range(self.KEYS)], min(7 * self.access.mib, _most_sockets())
        reader = self.access.redis()
        reader.ask("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", reader.ask("CLIENT", "ID")[0])
        reader.ask("SUBSCRIBE", "__redis__:invalidate")
        for _ in range(count):
            client = self.access.redis()
            assert client.ask("CLIENT", "TRACKING", "ON", "BCAST") == ["+OK"]
            client.send("HELLO", 3)
        write = ("MSET", *(word for key in keys for word in (key, "v")))
        self.access.insist(self.access.redis(node=-1), Batch([(write, "+OK")]))
        reader.skip_to(keys)
        return count


class Consumers(Clients):
    """gRPC consumers, which never settle what they get."""

    PER_CONNECTION = 100

    def __init__(self, access: Access) -> None:
        """Create the queue."""
        super().__init__(access)
        access.rpc()(QUEUES.CreateQueue, name=NAME)
        self._streams: list[Any] = []

    def add(self) -> Outcome:
        """Open some on a new connection."""
        rpc, left = self.access.rpc(), threading.Event()
        self.access.opened.callback(left.set)

        def requests() -> Iterator[Any]:
            yield QUEUES.Consume.request(open={"queue": NAME, "credit": 1})
            left.wait()

        outcome = Outcome.DONE
        for stream in [rpc.stream(QUEUES.Consume, requests()) for _ in range(self.PER_CONNECTION)]:
            try:
                assert next(stream).HasField("opened")
            except grpc.RpcError as error:
                refusal = refusal_of_call(error)
                if refusal.reason not in ("OVERLOADED", "MEMORY_LOW", "TOO_MANY_CONSUMERS"):
                    raise refusal from None
                outcome = Outcome.REFUSED
            else:
                # gRPC cancels a stream that nothing refers to.
                self._streams.append(stream)
                self.count += 1
        return outcome

    def work(self) -> None:
        """Publish a message of 16 kB for each, and see that they are delivered."""
        rpc, stored = self.access.rpc(), 0
        for _ in range(0, self.count, 50):
            if (
                answer := rpc.unless_full(QUEUES.Publish, queue=NAME, messages=[{"data": b"m" * 16_000}] * 50)
            ) is not None:
                stored += len(answer.results) - len(failures(answer.results))

        def delivered() -> int:
            return sum(partition.totals.delivered for partition in rpc(QUEUES.GetQueue, name=NAME).partitions)

        self.access.wait("half of the messages are delivered", lambda: delivered() >= stored // 2)
        self.access.report.say(f"{stored} messages published, {delivered()} delivered")


class LongPolls(Clients):
    """SQS clients that wait for messages, each on a connection of its own."""

    # The ports share the limit of open files evenly.
    settings: ClassVar[Mapping[str, str]] = {"REDIS_LISTEN": ""}
    MESSAGES = 100

    def __init__(self, access: Access) -> None:
        """Create the queue."""
        super().__init__(access)
        access.rpc()(QUEUES.CreateQueue, name=NAME)
        self._address = access.cluster.sqs_addresses[0]
        self._polls: dict[int, http.client.HTTPSConnection] = {}

    def add(self) -> Outcome:
        """Connect, and begin a poll. A node may close the connections whose polls have ended, so there is a limit."""
        if len(self._polls) >= min(_most_sockets(), 20 * self.access.mib):
            return Outcome.REFUSED
        connection = http.client.HTTPSConnection(self._address, timeout=self.access.patience, context=self.access.tls)
        self.access.opened.callback(connection.close)
        with contextlib.suppress(OSError, http.client.HTTPException):
            self._request(connection, "GetQueueUrl", QueueName=NAME)
            if (answer := self._answer(connection)) is not None:
                self._url = answer["QueueUrl"]
                self._poll(connection)
                self.count += 1
                return Outcome.DONE
        connection.close()
        return Outcome.REFUSED

    def fill(self) -> None:
        """A poll lasts only 20 s, so also repeat those that have ended."""
        super().fill()
        self._repeat_ended()

    def work(self) -> None:
        """Publish some messages, which the polls must receive."""
        missing = {str(nth) for nth in range(self.MESSAGES)}
        messages = [{"data": body.encode()} for body in missing]
        assert not failures(self.access.rpc()(QUEUES.Publish, queue=NAME, messages=messages).results)

        def have_all_arrived() -> bool:
            missing.difference_update(self._repeat_ended())
            return not missing

        self.access.wait("all messages are received", have_all_arrived)

    def empty(self) -> None:
        """Disconnect them all."""
        super().empty()
        self._polls.clear()

    def _repeat_ended(self) -> list[str]:
        """Repeat the polls that have ended, and return the bodies that they received."""
        poller, bodies = select.poll(), []
        for descriptor in self._polls:
            poller.register(descriptor, select.POLLIN)
        for connection in [self._polls.pop(descriptor) for descriptor, _ in poller.poll(100)]:
            try:
                bodies += [message["Body"] for message in (self._answer(connection) or {}).get("Messages", [])]
                self._poll(connection)
            except OSError, http.client.HTTPException:
                connection.close()
        return bodies

    def _poll(self, connection: http.client.HTTPSConnection) -> None:
        self._request(connection, "ReceiveMessage", QueueUrl=self._url, WaitTimeSeconds=20)
        self._polls[connection.sock.fileno()] = connection

    def _request(self, connection: http.client.HTTPSConnection, action: str, **body: object) -> None:
        headers = {
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Target": f"AmazonSQS.{action}",
            "X-Amz-Security-Token": self.access.token or "",
        }
        connection.request("POST", "/", json.dumps(body).encode(), headers)

    @staticmethod
    def _answer(connection: http.client.HTTPSConnection) -> Any:
        response = connection.getresponse()
        body = response.read()
        if response.status == http.client.OK:
            return json.loads(body)
        assert any(error in body for error in (b"RequestThrottled", b"ServiceUnavailable", b"OverLimit")), body
        return None


class Scripts(Crowd):
    """Many large scripts are loaded, and then scripts that need 32 MiB each run at once."""

    HUNGRY = """
        local kept = {}
        for nth = 1, 32 do kept[nth] = string.rep(string.format('%08d', nth), 131072) end
        redis.call(ARGV[1], KEYS[1])
        return #kept
    """

    def arrive(self) -> int:
        """The sources take a quarter of the node's memory, and the heaps four times all of it."""
        redis = self.access.redis()
        load = Batch([(("SCRIPT", "LOAD", b"return '%s'" % value(nth, 100_000)), ANY) for nth in range(10)])
        for nth in range(self.access.mib // 4):
            self.access.insist(redis, load, page_name(nth))

        def run(command: str, call: str) -> Callable[[], bool]:
            caller = self.access.redis()
            caller.open()

            def is_served() -> bool:
                with contextlib.suppress(ConnectionError):
                    (reply,) = caller.ask(command, self.HUNGRY, 1, "k", call)
                    assert reply == 32 or is_error(reply), f"the script gave {reply!r:.100}"
                    return not is_error(reply)
                return False

            return is_served

        sorts = itertools.cycle([("EVAL_RO", "GET"), ("EVAL", "INCR")])
        return self.at_once([run(*sort) for sort in itertools.islice(sorts, self.access.mib // 8)])

    def work(self) -> None:
        """A small script still runs."""
        self.access.insist(self.access.redis(), Batch([(("EVAL", "return redis.call('SET', 'small', 1)", 0), "+OK")]))
