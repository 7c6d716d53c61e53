"""What callers pass, rightly or not."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

import pytest
from cluster import Cluster

import lockstep
from lockstep import Message


@pytest.fixture
def client(cluster: Cluster) -> Iterator[lockstep.Client]:
    with lockstep.connect(*cluster.endpoints) as client:
        yield client


def test_endpoints_come_in_every_usual_form(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def known(*endpoints: Any) -> list[str]:
        with lockstep.connect(*endpoints) as client:
            return client.inner._nodes._endpoints

    monkeypatch.setenv("LOCKSTEP_ENDPOINTS", ",".join(cluster.endpoints))
    for form in ([], [cluster.endpoints], [tuple(cluster.endpoints)], [", ".join(cluster.endpoints) + ",\r\n"]):
        assert known(*form) == sorted(cluster.endpoints)
    assert known(cluster.endpoints[0]) == cluster.endpoints[:1]
    for wrong, words in ((None, "not NoneType"), ([], "no endpoint"), ("127.0.0.1:99999", "host:port")):
        with pytest.raises(lockstep.InvalidArgumentError, match=words):
            known(wrong)


def test_wrong_arguments_are_named_and_nothing_is_done(client: Any, name: str) -> None:
    cache, queue = client.cache(name), client.queue(name)
    cache.create()
    queue.create()
    with client.session() as session, queue.producer() as producer:
        for call, words in [
            (lambda: cache.put("k", None), "must be bytes or str, not NoneType"),
            (lambda: cache.put("k", 7), "must be bytes or str, not int"),
            (lambda: cache.put("k", "v", ttl=-1), "ttl must be 0 or more"),
            (lambda: cache.put("k", "v", ttl=timedelta(hours=-1)), "ttl must be 0 or more"),
            (lambda: cache.put("k", "v", if_version=3), "if_version must be"),
            (lambda: cache.put("k", "v", if_absent=True, if_present=True), "one condition"),
            (lambda: cache.increment("k", None), "by must be an int"),
            (lambda: queue.consumer(0), "concurrency must be 1 to"),
            (lambda: producer.send(None), "a message must be bytes or str"),
            (lambda: producer.publish(Message({"a": 1})), "not dict"),
            (lambda: producer.publish(Message("m", key=17)), "key must be a str"),
            (lambda: producer.publish(Message("m", headers={"a": 1})), "a header must be a str"),
            (lambda: producer.publish(Message("m", delay=float("nan"))), "delay must be"),
            (lambda: session.lock(["a", "b"]), "not list"),
            (lambda: session.lead(name, None), "value must be"),
            (lambda: client.get_session("nobody"), "not a session's id"),
        ]:
            with pytest.raises(lockstep.InvalidArgumentError, match=words):
                call()
    assert (cache.get("k"), queue.depth().ready) == (None, 0)


def test_a_tiny_ttl_is_not_for_ever() -> None:
    assert Message("m", ttl=0.0001).to_wire().ttl_ms == 1


def test_a_closed_client_says_so(client: lockstep.Client, name: str) -> None:
    cache, queue = client.cache(name), client.queue(name)
    cache.create()

    def read_on() -> None:
        while True:
            cache.get("k")

    with ThreadPoolExecutor() as threads:
        under_way = threads.submit(read_on)
        cache.get("k")
        client.close()
    calls = [under_way.result, lambda: cache.put("k", "v"), lambda: client.watch(name)]
    for call in [*calls, client.session, client.list_locks, queue.producer, queue.consumer, queue.depth]:
        with pytest.raises(lockstep.LockstepError, match="the client is closed"):
            call()
