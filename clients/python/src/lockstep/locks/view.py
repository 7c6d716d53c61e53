"""What the cluster reports about locks, sessions and deadlocks.

Invariant: these are plain values. Sessions are named as `lockstepctl` names them, and times are in UTC.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Literal, Self

__all__ = ["Deadlock", "Holder", "LockInfo", "Mode", "SessionInfo", "Waiter", "constant", "moment", "session"]


Mode = Literal["shared", "exclusive", "semaphore", "barrier", "lead", "unspecified"]


def constant(message: Any, field: str) -> Any:
    """The last word of an enum's value, such as `shared`; `unspecified` for one that only a newer node knows."""
    value = message.DESCRIPTOR.fields_by_name[field].enum_type.values_by_number.get(getattr(message, field))
    return "unspecified" if value is None else value.name.rpartition("_")[2].lower()


def moment(milliseconds: int) -> datetime:
    """The time of a Unix timestamp."""
    return datetime.fromtimestamp(milliseconds / 1000, UTC)


def session(number: int) -> str:
    """The id of a session."""
    return f"{number:016x}"


@dataclass(frozen=True)
class Holder:
    """Somebody who holds a lock."""

    session: str
    owner: str
    mode: Mode
    token: int
    value: bytes
    """What a leader publishes."""
    permits: int
    """Of a semaphore."""
    holds: int
    """How often the owner has taken it."""
    since: datetime

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Read a `Holder`."""
        mode, since = constant(of, "mode"), moment(of.since_ms)
        return cls(session(of.session_id), of.owner, mode, of.token, of.value, of.permits, of.holds, since)


@dataclass(frozen=True)
class Waiter:
    """Somebody who waits for a lock."""

    session: str
    owner: str
    mode: Mode
    is_upgrade: bool
    since: datetime

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Read a `Waiter`."""
        return cls(session(of.session_id), of.owner, constant(of, "mode"), of.upgrade, moment(of.since_ms))


@dataclass(frozen=True)
class LockInfo:
    """A lock, with its first 100 holders and waiters."""

    name: str
    shard: int
    holders: list[Holder]
    holder_count: int
    waiters: list[Waiter]
    """The first goes next."""
    waiter_count: int

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Read a `LockInfo`."""
        holders, waiters = list(map(Holder.from_wire, of.holders)), list(map(Waiter.from_wire, of.waiters))
        return cls(of.name, of.shard, holders, of.holder_count, waiters, of.waiter_count)


@dataclass(frozen=True)
class SessionInfo:
    """Anybody's session."""

    id: str
    ttl: float
    priority: int
    labels: Mapping[str, str]
    opened_at: datetime
    is_ending: bool
    """True while its locks are being released."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Read a `SessionInfo`."""
        opened_at = moment(of.opened_at_ms)
        return cls(session(of.session_id), of.ttl_ms / 1000, of.priority, dict(of.labels), opened_at, of.ending)


@dataclass(frozen=True)
class Deadlock:
    """A deadlock that was broken."""

    at: datetime
    victim_session: str
    victim_owner: str
    name: str
    """The lock that the victim waited for."""
    cycle: str
    """Who waited for whom, in words."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Read a `Deadlock`."""
        return cls(moment(of.at_ms), session(of.victim_session_id), of.victim_owner, of.name, of.words)
