"""Another user of the cluster, who keeps one lock and works with locks, a queue and a small cache all the time.

A refusal that the client's retries overcome shows as a long wait, not as an error.
"""

import itertools
import threading
import time
from collections.abc import Callable

import lockstep
from deployment import Deployment

PAUSE = 0.05


class Neighbour:
    """`errors` and `longest_wait` say how it has fared. Waits count only while `is_timed`."""

    def __init__(self, cluster: Deployment) -> None:
        """Begin to work."""
        user = cluster.user("small", "lock use small*", "queue use small*", "cache use small*")
        cluster.ctl("queue", "create", "small")
        cluster.ctl("cache", "ns", "create", "small")
        self.errors: list[str] = []
        self.longest_wait, self.is_timed, self.has_lost_session = 0.0, True, False
        self._stopped = threading.Event()
        self._client = lockstep.connect(cluster.endpoint, only_endpoints=True, authority=cluster.ca, token=user.token)
        self._thread = threading.Thread(target=self._work, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop working."""
        self._stopped.set()
        self._thread.join()
        self._client.close()

    def _work(self) -> None:
        self.has_lost_session = True
        queue, cache = self._client.queue("small"), self._client.cache("small")
        with self._client.lock("small/kept"), queue.producer() as producer, queue.consumer() as consumer:

            def lock(nth: int) -> None:
                with self._client.lock(f"small/{nth}"):
                    pass

            def pass_message(nth: int) -> None:
                producer.publish(lockstep.Message(str(nth), key="k"))
                with consumer.receive():
                    pass

            def store(nth: int) -> None:
                cache.put(str(nth % 1_000), b"x" * 100)

            for nth in itertools.takewhile(lambda _: not self._stopped.wait(PAUSE), itertools.count()):
                for step in (lock, pass_message, store):
                    self._try(step, nth)
        # Leaving the block of a lock that was lost raises.
        self.has_lost_session = False

    def _try(self, step: Callable[[int], None], nth: int) -> None:
        began, was_timed = time.monotonic(), self.is_timed
        try:
            step(nth)
        except lockstep.LockstepError as error:
            self.errors.append(f"{step.__name__}: {error}")
        if was_timed and self.is_timed:
            self.longest_wait = max(self.longest_wait, time.monotonic() - began)
