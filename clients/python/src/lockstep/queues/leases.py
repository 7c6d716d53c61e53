"""The messages of a consumer, and what the cluster is still to be told of them.

Invariants: a message is handed out once, however often it is sent; its lease counts as held only until the time that
the cluster has confirmed; what was said of a message is repeated until it is answered or the lease is over; an
attempt that times out counts as failed only if the program has had the message for most of its time.
"""

import asyncio
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from lockstep.connection import clock
from lockstep.connection.link import Link
from lockstep.connection.wire import queue
from lockstep.errors import LeaseLostError, LockstepError, RefusedError, UnknownOutcomeError, in_doubt, refusal

__all__ = ["Lease", "Leases"]

# Most messages that are settled together.
_MAX_SETTLEMENTS = 1_000
# A request takes no more from so many bytes on. With the largest follow-up, it stays below the 2 MiB that nodes read.
_ENOUGH_BYTES = 512 << 10
# Most requests to settle without an answer: while they are under way the next one fills.
_MAX_UNDER_WAY = 4
# A lease is extended once this part of it is over, so that another node can be asked before it ends.
_EXTENDED_AFTER = 1 / 3
# How long until something is told again that the cluster could not take.
_PAUSE = 0.1
# Without a word from a node for so long the consumer moves to another one: this one may be cut off from the others.
_QUIET = 60.0
# This part of an attempt may pass before its message is handed out. As much is left at its end for the verdict's way,
# but at most so many seconds.
_SLACK, _MAX_MARGIN = 0.1, 1.0


@dataclass(eq=False)
class Lease:
    """The lease of one message."""

    receipt: bytes
    until: float
    """Then it is over, unless it is extended."""
    verdict: Any = None
    """What becomes of the message, once that was said: a `Settlement`."""
    told: asyncio.Future[None] | None = None
    """Resolves when the cluster has confirmed the verdict."""
    in_doubt: bool = False
    """True if the cluster may have heard the verdict without an answer coming."""
    is_handed_out: bool = False
    """True once the program has seen the message."""
    timer: asyncio.TimerHandle | None = None
    block: asyncio.Timeout | None = None
    """What is ended when the lease is lost."""
    begin_by: float = math.inf
    """Later, too little of its queue's attempt timeout is left to hand it out."""
    attempt_ends: float = math.inf
    attempt_timer: asyncio.TimerHandle | None = None

    @property
    def is_held(self) -> bool:
        """False if another consumer may have the message."""
        return clock.now() < min(self.until, self.attempt_ends)

    def end_block(self) -> None:
        """Cancel the block that handles the message, if there is one."""
        if self.block is not None and not self.block.expired():
            self.block.reschedule(0)


class Leases:
    """All of them, by receipt."""

    def __init__(self, patience: float) -> None:
        """Begin with none. `patience` is how long a node may take to answer what it is told."""
        self._patience = patience
        self._held: dict[bytes, Lease] = {}
        self._last_receipts: dict[int, bytes] = {}
        self._unsaid: dict[bytes, Lease] = {}
        self._under_way: dict[int, tuple[float, list[tuple[Lease, Any]]]] = {}
        self._last_request = 0
        self._visibility = 0.0
        self._link: Link | None = None
        self.unsettled = 0
        """How many have no verdict yet: those count as the consumer's credit."""
        self.is_empty = asyncio.Event()
        """Set while there is none."""
        self.is_empty.set()

    def __iter__(self) -> Iterator[Lease]:
        """Those that are held, or not confirmed to be settled."""
        return iter(list(self._held.values()))

    def begin(self, link: Link) -> dict[str, list[bytes]]:
        """Use another stream: what was not answered on the last one is told again.

        Return what its node has to know: what was received last, and what is held, which counts as credit.
        """
        self._take_back()
        self._link = link
        return {"received": list(self._last_receipts.values()), "held": list(self._held)}

    def opened(self, visibility: float) -> None:
        """The node serves the consumer."""
        self._visibility = visibility
        self._tell()

    def end(self) -> None:
        """There is no stream for now."""
        self._link = None

    def expect_answer(self) -> None:
        """Give up the node if it stays silent."""
        if self._link is not None:
            sent, _ = next(iter(self._under_way.values()), (None, []))
            if sent is None:
                self._link.expect_answer(_QUIET)
            else:
                self._link.expect_answer(self._patience, waited=clock.now() - sent)

    def take(self, delivery: Any, on_timeout: Callable[[Lease], None]) -> Lease | None:
        """A message came. None if it did before. `on_timeout` is called if its attempt ends before it is settled."""
        self._last_receipts[delivery.partition] = delivery.receipt
        if delivery.receipt in self._held:
            return None
        length = delivery.lease_ms / 1000
        lease = Lease(delivery.receipt, clock.now() + length)
        self._held[lease.receipt] = lease
        self.unsettled += 1
        self.is_empty.clear()
        self._then(lease, length * _EXTENDED_AFTER, self._extend)
        if attempt := delivery.attempt_ms / 1000:
            left = attempt - min(attempt * _SLACK, _MAX_MARGIN)
            lease.begin_by, lease.attempt_ends = clock.now() + attempt * _SLACK, clock.now() + left
            lease.attempt_timer = asyncio.get_running_loop().call_later(left, on_timeout, lease)
        return lease

    def settle(self, lease: Lease, **verdict: Any) -> asyncio.Future[None]:
        """Say what becomes of a message. What is returned resolves when the cluster has confirmed it."""
        told: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if lease.verdict is not None or lease.receipt not in self._held or not lease.is_held:
            told.set_exception(LeaseLostError("the lease of the message was over, or it was settled before"))
            return told
        lease.told = told
        self._decide(lease, verdict)
        return told

    def begin_attempt(self, lease: Lease) -> bool:
        """Hand a message out. False if it is too late for that: it then comes again, with its whole time."""
        if clock.now() > lease.begin_by:
            self.give_back(lease)
        lease.is_handed_out = lease.verdict is None and lease.is_held
        return lease.is_handed_out

    def end_attempt(self, lease: Lease) -> None:
        """The cluster is about to end a lease, but cannot tell a handler that hangs from a message that only waits."""
        lease.attempt_ends = 0.0
        lease.end_block()
        failed = queue.Nack(backoff=True, error="the attempt timed out")
        self._decide(lease, {"nack": failed} if lease.is_handed_out else {"give_back": queue.GiveBack()})

    def give_back(self, lease: Lease) -> None:
        """Have a message delivered again at once, unless it was settled. That counts as no try."""
        if lease.receipt in self._held and lease.verdict is None and lease.is_held:
            self.settle(lease, give_back=queue.GiveBack())

    def settled(self, request_id: int, results: Any) -> None:
        """The node has answered a request to settle."""
        sent, said = self._under_way.pop(request_id, (0.0, []))
        for (lease, verdict), result in zip(said, results, strict=False):
            error = refusal(result.failure) if result.HasField("failure") else None
            self._answered(lease, verdict, error, sent)
        self._tell()

    def lost(self, receipts: Any) -> None:
        """Leases are over, unless the consumer has settled their messages: then the answer to that counts."""
        for receipt in receipts:
            lease = self._held.get(receipt)
            if lease is not None and lease.verdict is None:
                self._lose(lease)

    def refuse(self, error: LockstepError) -> None:
        """The cluster has refused the consumer: all leases are lost."""
        self._take_back()
        for lease in self:
            self._lose(lease, in_doubt(error) if lease.in_doubt else error)

    def _decide(self, lease: Lease, verdict: dict[str, Any]) -> None:
        lease.verdict = queue.Settlement(receipt=lease.receipt, **verdict)
        self.unsettled -= 1
        patience = lease.until - clock.now()
        if lease.attempt_timer is not None:
            lease.attempt_timer.cancel()
            # The lease may be about to end, but a shard that has lost its leader meanwhile keeps it a little longer.
            patience = max(patience, self._visibility)
        self._then(lease, patience, self._lose)
        self._say(lease)

    def _take_back(self) -> None:
        """Count what has no answer as unsaid, although the cluster may have heard it."""
        for _, said in self._under_way.values():
            for lease, verdict in said:
                lease.in_doubt |= verdict is not None
                if lease.receipt in self._held:
                    self._unsaid[lease.receipt] = lease
        self._under_way.clear()

    def _answered(self, lease: Lease, verdict: Any, error: RefusedError | None, sent: float) -> None:
        if lease.receipt not in self._held:
            return
        if error is not None and (error.is_transient or error.retry_after):
            lease.in_doubt |= verdict is not None and error.is_in_doubt
            asyncio.get_running_loop().call_later(_PAUSE, self._say, lease)
        elif verdict is not None:
            if lease.in_doubt and isinstance(error, LeaseLostError):
                # The first time may have done it.
                self._lose(lease)
            else:
                self._conclude(lease, in_doubt(error) if error is not None and lease.in_doubt else error)
        elif error is not None:
            self.lost([lease.receipt])
        elif lease.verdict is None:
            # The cluster counts the lease from when it heard of it, which was after that was sent.
            lease.until = sent + self._visibility
            self._then(lease, sent + self._visibility * _EXTENDED_AFTER - clock.now(), self._extend)

    def _extend(self, lease: Lease) -> None:
        self._then(lease, lease.until - clock.now(), self._lose)
        self._say(lease)

    def _lose(self, lease: Lease, error: LockstepError | None = None) -> None:
        """A lease is over."""
        lease.until = 0.0
        lease.end_block()
        words = "no node confirmed it before the lease was over: the message may be delivered again"
        self._conclude(lease, error or UnknownOutcomeError(words))

    def _conclude(self, lease: Lease, error: LockstepError | None) -> None:
        for timer in (lease.timer, lease.attempt_timer):
            if timer is not None:
                timer.cancel()
        if self._held.pop(lease.receipt, None) is not None and lease.verdict is None:
            self.unsettled -= 1
        self._unsaid.pop(lease.receipt, None)
        if not self._held:
            self.is_empty.set()
        if lease.told is None or lease.told.done():
            return
        if error is None:
            lease.told.set_result(None)
        else:
            lease.told.set_exception(error)
            lease.told.exception()  # whoever does not wait need not know

    def _then(self, lease: Lease, pause: float, action: Callable[[Lease], None]) -> None:
        """Set the timer of a lease, in place of the last one."""
        if lease.timer is not None:
            lease.timer.cancel()
        lease.timer = asyncio.get_running_loop().call_later(max(0.0, pause), action, lease)

    def _say(self, lease: Lease) -> None:
        """Tell the cluster of a lease: its message's verdict, or that the consumer needs longer."""
        if lease.receipt in self._held:
            self._unsaid[lease.receipt] = lease
            self._tell()

    def _tell(self) -> None:
        """Send what there is to say, in few requests."""
        while self._link is not None and self._unsaid and len(self._under_way) < _MAX_UNDER_WAY:
            said, settlements, size = [], [], 0
            for lease in list(self._unsaid.values())[:_MAX_SETTLEMENTS]:
                del self._unsaid[lease.receipt]
                said.append((lease, lease.verdict))
                settlements.append(lease.verdict or queue.Settlement(receipt=lease.receipt, extend=queue.Extend()))
                if (size := size + settlements[-1].ByteSize()) >= _ENOUGH_BYTES:
                    break
            self._last_request += 1
            self._under_way[self._last_request] = (clock.now(), said)
            settle = queue.SettleDeliveries(request_id=self._last_request, settlements=settlements)
            self._link.send(queue.ConsumeRequest(settle=settle))
            self.expect_answer()
