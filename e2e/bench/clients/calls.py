"""Makes the same calls with Lockstep's Python client and with redis-py, for the row `python` of bench-table.

Usage: calls.py lockstep|redis_py ADDRESS[,ADDRESS] KEYS
Then it takes the orders that ../README.md describes.

Both libraries have their defaults, and all threads share one client.
"""

import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import lockstep
import redis

VALUE = b"v" * 100
# Messages of one round of `send`, and keys of one write while the cache is filled.
BATCH = 1_000
# Locks that each thread takes in turn.
OWN_LOCKS = 8


class Lockstep:
    """Lockstep's client, on a namespace and a queue with default settings."""

    def __init__(self, endpoints: list[str]) -> None:
        """Connect."""
        self._client = lockstep.connect(*endpoints)
        self._cache = self._client.cache("bench")
        self._cache.declare()
        queue = self._client.queue("bench")
        queue.declare()
        self._producer = queue.producer()

    def close(self) -> None:
        """Disconnect."""
        self._producer.close()
        self._client.close()

    def fill(self, keys: list[str]) -> None:
        """Write these keys."""
        self._cache.put_many(dict.fromkeys(keys, VALUE))

    def get(self, key: str) -> None:
        """Read a key, which must exist."""
        assert self._cache.get(key) is not None

    def put(self, key: str) -> None:
        """Write a key."""
        self._cache.put(key, VALUE)

    def lock(self, name: str) -> None:
        """Take a lock and release it."""
        with self._client.lock(name):
            pass

    def publish(self, _: str) -> None:
        """Store one message."""
        self._producer.publish(VALUE)

    def send(self, _: str) -> None:
        """Store a batch of messages."""
        for answer in [self._producer.send(VALUE) for _ in range(BATCH)]:
            answer.result()


class RedisPy:
    """redis-py on the Redis port. Each call goes to a random node, as a pool's connections do behind a Service."""

    def __init__(self, addresses: list[str]) -> None:
        """Connect."""
        self._nodes = [redis.Redis.from_url(f"redis://{address}") for address in addresses]

    def close(self) -> None:
        """Disconnect."""
        for node in self._nodes:
            node.close()

    def fill(self, keys: list[str]) -> None:
        """Write these keys."""
        self._nodes[0].mset(dict.fromkeys(keys, VALUE))

    def get(self, key: str) -> None:
        """Read a key, which must exist."""
        assert random.choice(self._nodes).get(key) is not None

    def put(self, key: str) -> None:
        """Write a key."""
        random.choice(self._nodes).set(key, VALUE)

    def lock(self, name: str) -> None:
        """Take a lock and release it."""
        with random.choice(self._nodes).lock(name, timeout=10):
            pass

    def publish(self, _: str) -> None:
        """Store one message."""
        random.choice(self._nodes).lpush("queue", VALUE)

    def send(self, _: str) -> None:
        """Store a batch of messages."""
        pipeline = random.choice(self._nodes).pipeline(transaction=False)
        for _ in range(BATCH):
            pipeline.lpush("queue", VALUE)
        pipeline.execute()


def names(call: str, thread: int, keys: int, seed: str) -> Iterator[str]:
    """Yield what a thread's calls name: its own locks, or random keys."""
    draw = random.Random(f"{seed}/{thread}").randrange
    while True:
        yield f"lock/{thread}/{draw(OWN_LOCKS)}" if call == "lock" else f"key/{draw(keys)}"


def measure(call: Callable[[str], None], threads: list[Iterator[str]], weight: int, span: list[float]) -> None:
    """Repeat a call in each thread, and report the operations that complete within the window."""
    done, stop = [0] * len(threads), threading.Event()

    def work(thread: int) -> None:
        for name in threads[thread]:
            if stop.is_set():
                return
            call(name)
            done[thread] += weight

    with ThreadPoolExecutor(len(threads)) as pool:
        working = [pool.submit(work, thread) for thread in range(len(threads))]
        try:
            time.sleep(span[0])
            before, began = sum(done), time.monotonic()
            print("begin", flush=True)
            time.sleep(span[1])
            print(f"end {sum(done) - before} {time.monotonic() - began}", flush=True)
        finally:
            stop.set()
    for thread in working:
        thread.result()


def main() -> None:
    """Carry out each order with one library."""
    library, addresses, count = sys.argv[1:]
    keys = int(count)
    with closing({"lockstep": Lockstep, "redis_py": RedisPy}[library](addresses.split(","))) as client:
        for first in range(0, keys, BATCH):
            client.fill([f"key/{number}" for number in range(first, first + BATCH)])
        print("ready", flush=True)
        for order in sys.stdin:
            call, threads, *span = order.split()
            work = [names(call, thread, keys, f"{call}_{threads}") for thread in range(int(threads))]
            measure(getattr(client, call), work, BATCH if call == "send" else 1, list(map(float, span)))
            print("ready", flush=True)


if __name__ == "__main__":
    main()
