"""What can go wrong, and what to do about it.

Invariant: an error says whether something was done: no (`RefusedError`, `UnreachableError`) or unknown
(`UnknownOutcomeError`). One of the first two that follows an attempt in doubt is an `UnknownOutcomeError` too. The
reason of a refusal, not its text, decides what the client does about it.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

import grpc
from google.rpc import error_details_pb2, status_pb2

__all__ = [
    "DeadlockError",
    "InvalidArgumentError",
    "LeaseLostError",
    "LockTimeoutError",
    "LockstepError",
    "RefusedError",
    "ReuseError",
    "SessionLostError",
    "UnknownOutcomeError",
    "UnreachableError",
]

_DOMAIN = "lockstep.dev"
# The same request may succeed later, as with all whose code is UNAVAILABLE.
_TRANSIENT = frozenset(
    {"DISK_LOW", "LIMIT_EXCEEDED", "MEMORY_LOW", "OVERLOADED", "TOO_MANY_IN_FLIGHT", "UNKNOWN_OUTCOME"}
)
# These end a call that may have begun.
_IN_DOUBT = frozenset({"REAUTHENTICATE", "UNKNOWN_OUTCOME"})
_SESSION_OVER = frozenset({"SESSION_CLOSED", "SESSION_EXPIRED", "SESSION_NOT_FOUND"})
# What transports and proxies answer when a node is away.
_NODE_IS_AWAY = frozenset(
    {
        grpc.StatusCode.ABORTED,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.UNKNOWN,
    }
)
# A node says nothing about a method that it does not know.
_UNKNOWN_CALL = "the node does not know this call: it runs an older release than this client; upgrade the cluster"
# In TLS 1.3 a node refuses a certificate after the handshake. gRPC only logs that alert, and reports damaged data.
_TLS_ALERT = "(TSI_DATA_CORRUPTED)"
_CERTIFICATE_REFUSED = (
    "the node probably refuses this client's certificate: if it is revoked, expired or of another cluster, get a new "
    "one; `lockstepctl whoami` with that certificate says why"
)
_CODES = {code.value[0]: code for code in grpc.StatusCode}


class LockstepError(Exception):
    """Every error of this package."""


class InvalidArgumentError(LockstepError, ValueError):
    """An argument that the cluster would refuse. Nothing was sent."""


class ReuseError(LockstepError, RuntimeError):
    """A `with` block did not begin, because its hold is released, or guards another block. Take one for each block."""


class ClosedError(LockstepError):
    """The client is closed. Nothing was done."""


class SessionLostError(LockstepError):
    """The session is over, and everything that it held is released: somebody else may hold it now."""


class UnreachableError(LockstepError, ConnectionError):
    """No node answered in time, or the cluster was full. Nothing was done, unless it is also `UnknownOutcomeError`."""


class UnknownOutcomeError(LockstepError):
    """No answer came in time: it may or may not have been done. Look before you do it again."""


class RefusedError(LockstepError):
    """The cluster refused. Nothing was done, unless the error is an `UnknownOutcomeError` too."""

    def __init__(
        self,
        message: str,
        *,
        reason: str = "",
        code: grpc.StatusCode = grpc.StatusCode.INTERNAL,
        metadata: Mapping[str, str] = MappingProxyType({}),
        retry_after: float = 0.0,
    ) -> None:
        """Keep what the server said."""
        super().__init__(f"{message} ({reason or code.name})")
        self.reason = reason
        """Stable, and listed in docs/reference/errors.md; empty if the error comes from the connection."""
        self.metadata = metadata
        """Facts that belong to the reason."""
        self.retry_after = retry_after
        """When to try again, in seconds; 0 where the server does not say."""
        self._code = code

    @property
    def is_transient(self) -> bool:
        """True if the same request may succeed later."""
        if self.reason:
            return self.reason in _TRANSIENT or self._code is grpc.StatusCode.UNAVAILABLE
        return self._code in _NODE_IS_AWAY

    @property
    def is_in_doubt(self) -> bool:
        """True if the request may have been carried out nevertheless."""
        return self.reason in _IN_DOUBT or (not self.reason and self._code in _NODE_IS_AWAY)

    @property
    def is_too_large(self) -> bool:
        """True if the answer was larger than a connection carries: ask for less at a time."""
        return not self.reason and self._code in (grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.OUT_OF_RANGE)

    @property
    def ends_session(self) -> bool:
        """True if it means that the session is over."""
        return self.reason in _SESSION_OVER


class LockTimeoutError(RefusedError, TimeoutError):
    """Somebody holds the lock, and it did not become free in time."""


class DeadlockError(RefusedError):
    """The wait was given up to break a deadlock: release what you hold, then start over."""


class LeaseLostError(RefusedError):
    """The lease of the message was over, or it was settled before: it may be delivered again."""


class TokenLapseError(RefusedError):
    """The token in the client's file was refused. The file may be about to get a new one."""

    @property
    def is_transient(self) -> bool:
        """Always."""
        return True


class UnreachableInDoubtError(UnreachableError, UnknownOutcomeError):
    """No node answered in time, and an attempt may have taken effect."""


class RefusedInDoubtError(RefusedError, UnknownOutcomeError):
    """The cluster refused, but an earlier attempt, or another part of the request, may have taken effect."""

    _is_transient = False

    @property
    def is_transient(self) -> bool:
        """As the refusal itself."""
        return self._is_transient

    @property
    def is_in_doubt(self) -> bool:
        """Always."""
        return True


def in_doubt(error: LockstepError, effect: str = "an earlier attempt may have taken effect") -> LockstepError:
    """The same error, without the claim that nothing was done. Handlers of its old class still catch it."""
    if isinstance(error, UnknownOutcomeError):
        return error
    if isinstance(error, ClosedError):
        return UnknownOutcomeError(f"{error}; {effect}")
    if isinstance(error, UnreachableError):
        return UnreachableInDoubtError(f"{error}; {effect}")
    if not isinstance(error, RefusedError):
        return error
    doubtful = RefusedInDoubtError("")
    vars(doubtful).update(vars(error), _is_transient=error.is_transient)
    doubtful.args = (f"{error}; {effect}",)
    return doubtful


def cluster_full(error: RefusedError) -> UnreachableError | None:
    """What to raise if time runs out after this refusal, if the refusal is for lack of memory or disk space."""
    return UnreachableError(f"the cluster is full: {error}") if error.reason in ("DISK_LOW", "MEMORY_LOW") else None


def given_up(error: RefusedError) -> RefusedError:
    """The same refusal, once its retries are given up. It says so if the cluster is full."""
    if cluster_full(error) is None:
        return error
    full = RefusedError("")
    vars(full).update(vars(error))
    full.args = (f"the cluster is full: {error}",)
    return full


_KINDS: dict[str, type[RefusedError]] = {
    "DEADLOCK": DeadlockError,
    "LEASE_LOST": LeaseLostError,
    "LOCK_UNAVAILABLE": LockTimeoutError,
    "UPGRADE_DEADLOCK": DeadlockError,
    "WAIT_TIMEOUT": LockTimeoutError,
}


def refusal(failure: Any) -> RefusedError:
    """The error of an `OperationError` or a `Failure`."""
    return _KINDS.get(failure.reason, RefusedError)(
        failure.message,
        reason=failure.reason,
        code=_CODES.get(failure.code, grpc.StatusCode.UNKNOWN),
        metadata=dict(failure.metadata),
        retry_after=failure.retry_after_ms / 1000,
    )


def refusal_of_call(error: grpc.aio.AioRpcError, kind: type[RefusedError] = RefusedError) -> RefusedError:
    """The error of a call that failed. Without Lockstep's details it comes from the connection."""
    reason, metadata, retry_after = "", {}, 0.0
    trailers = error.trailing_metadata() or ()
    details = next((value for key, value in trailers if key == "grpc-status-details-bin"), b"")
    for detail in status_pb2.Status.FromString(details).details:
        info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
        if detail.Unpack(info) and info.domain == _DOMAIN:
            reason, metadata = info.reason, dict(info.metadata)
        elif detail.Unpack(retry):
            retry_after = retry.retry_delay.ToTimedelta().total_seconds()
    code = _CODES[error.code().value[0]]  # a forked process has a `grpc` of its own
    words = error.details() or (_UNKNOWN_CALL if code is grpc.StatusCode.UNIMPLEMENTED else "the call failed")
    if not reason and _TLS_ALERT in words:
        words = f"{_CERTIFICATE_REFUSED}. gRPC says: {words}"
    return _KINDS.get(reason, kind)(
        words,
        reason=reason,
        code=code,
        metadata=metadata,
        retry_after=retry_after,
    )
