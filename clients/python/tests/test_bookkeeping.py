"""What is kept of operations and messages that have no answer yet."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import grpc
import pytest

from lockstep import Published, RefusedError, UnknownOutcomeError
from lockstep.cache import Caller
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, SESSIONS, cache, queue
from lockstep.locks.operations import Operations
from lockstep.queues.leases import Leases
from lockstep.queues.message import Message
from lockstep.queues.outbox import Outbox


async def test_answers_are_acknowledged_while_another_operation_waits_for_long() -> None:
    operations = Operations()
    waiting = [operations.add("acquire", None) for _ in range(3)]
    for _ in range(600):
        operations.remove(operations.add("release", None))
    last = operations.add("release", None)
    operations.remove(waiting[1])
    message = operations.message(last).operation
    assert message.acked_below == 1
    assert [(one.first, one.last) for one in message.acked] == [(2, 2), (4, 603)]
    operations.remove(waiting[0])
    operations.remove(waiting[2])
    assert operations.message(last).operation.acked_below == last.serial


def _refused(reason: str, code: grpc.StatusCode = grpc.StatusCode.FAILED_PRECONDITION) -> Any:
    return queue.PublishResult(failure=queue.Failure(reason=reason, code=code.value[0]))


@pytest.mark.parametrize(
    ("reason", "error"),
    [
        ("QUEUE_NOT_FOUND", UnknownOutcomeError),
        ("PERMISSION_DENIED", UnknownOutcomeError),
        ("MESSAGE_TOO_LARGE", RefusedError),
    ],
)
async def test_a_refused_retry_may_have_been_stored(reason: str, error: type[Exception]) -> None:
    outbox = Outbox("q")
    retried = outbox.put(Message("a").to_wire())
    outbox.request()
    outbox.answered([_refused("UNKNOWN_OUTCOME")])
    new = outbox.put(Message("b").to_wire())
    outbox.request()
    outbox.answered([_refused(reason)] * 2)
    assert isinstance(retried.exception(), error)
    assert isinstance(new.exception(), RefusedError)


async def test_a_message_keeps_its_number_while_it_may_be_stored() -> None:
    outbox = Outbox("q")
    answers = [outbox.put(Message(text).to_wire()) for text in "abc"]
    first = outbox.request()
    assert [message.number for message in first.messages] == [1, 2, 3]
    stored = queue.PublishResult(stored=queue.Stored(partition=1, sequence=7))
    assert (
        outbox.answered([stored, _refused("NO_LEADER", grpc.StatusCode.UNAVAILABLE), _refused("UNKNOWN_OUTCOME")])
        is not None
    )
    assert answers[0].result() == Published(1, 7)

    again = outbox.request()
    assert (again.producer_id, again.answered_below) == (first.producer_id, 2)
    assert [message.number for message in again.messages] == [2, 3]

    # The cluster has forgotten the producer: only what was surely not stored may get another number.
    outbox.answered([_refused("PRODUCER_FORGOTTEN")] * 2)
    with pytest.raises(UnknownOutcomeError):
        answers[2].result()
    renumbered = outbox.request()
    assert renumbered.producer_id != first.producer_id
    assert [(message.number, message.data) for message in renumbered.messages] == [(1, b"b")]


async def test_a_message_that_is_given_up_takes_the_later_ones_of_its_key_along() -> None:
    outbox = Outbox("q")
    first = outbox.put(Message("first", key="k").to_wire())
    outbox.request()
    outbox.answered([_refused("OVERLOADED")])
    later = [outbox.put(Message(key, key=key).to_wire()) for key in "lkm"]
    outbox._pending[0].started -= 60
    outbox.expire()
    assert first.exception() is later[1].exception() is not None
    assert [message.data for message in outbox.request().messages] == [b"l", b"m"]


async def test_a_producer_stays_known_if_a_request_of_its_may_still_arrive() -> None:
    for answer, stays in (("NO_LEADER", False), ("UNKNOWN_OUTCOME", True)):
        outbox = Outbox("q")
        outbox.put(Message("a").to_wire())
        for result in (_refused(answer, grpc.StatusCode.UNAVAILABLE), queue.PublishResult(stored=queue.Stored())):
            outbox.request()
            outbox.answered([result])
        assert (outbox.farewell() is None) == stays


async def test_a_request_holds_a_mebibyte() -> None:
    outbox = Outbox("q")
    for _ in range(3):
        outbox.put(Message(bytes(400_000)).to_wire())
    assert len(outbox.request().messages) == 2


async def test_a_consumer_that_comes_back_names_what_it_holds() -> None:
    leases = Leases(patience=10)
    link: Any = SimpleNamespace(send=lambda _: None, expect_answer=lambda _: None)
    taken = [
        leases.take(queue.Delivery(receipt=receipt, lease_ms=30_000), leases.end_attempt) for receipt in (b"1", b"2")
    ]
    assert None not in taken
    # Else the node would send as many more.
    assert leases.begin(link) == {"received": [b"2"], "held": [b"1", b"2"]}


async def test_a_write_says_until_when_it_is_wanted_and_that_it_is_repeated() -> None:
    sent = []

    async def call(_: Any, request: Any, *, limit: float, first: None, on_try: Any, on_doubt: Any, begun: None) -> None:
        assert (limit, first, begun) == (10, None, None)
        for _ in range(2):
            on_try()
            sent.append(cache.Identity.FromString(request.identity.SerializeToString()))
            on_doubt()

    nodes: Any = SimpleNamespace(request_timeout=10, call=call, candidates=lambda: ["a:1"], check_loop=lambda: None)
    await Caller(nodes).write(CACHE.Put, cache.PutRequest())
    assert [(identity.serial, identity.is_repeat) for identity in sent] == [(1, False), (1, True)]
    assert all(9_000 < identity.patience_ms <= 10_000 for identity in sent)


async def test_a_limit_is_named_if_the_last_try_has_no_time_left(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0

    async def ask(*_: Any) -> None:
        nonlocal now
        now += 6
        if now < 10:
            raise RefusedError("too many sessions", reason="LIMIT_EXCEEDED")
        raise RefusedError("too late", code=grpc.StatusCode.DEADLINE_EXCEEDED)

    nodes = Nodes(["127.0.0.1:1"], Mock(), only_endpoints=True, request_timeout=10)
    monkeypatch.setattr(nodes, "ask", ask)
    monkeypatch.setattr("lockstep.connection.clock.now", lambda: now)
    with pytest.raises(RefusedError, match="LIMIT_EXCEEDED"):
        await nodes.call(SESSIONS.OpenSession, None)
