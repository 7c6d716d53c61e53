"""gRPC calls to one node, without the client library, which would wait out the refusals that the drill looks for.

Invariant: `MEMORY_LOW` always reaches the caller. Other transient errors are retried.
"""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
from lockstep.connection.wire import Method
from lockstep.errors import RefusedError, refusal, refusal_of_call

_RETRY_PAUSE = 0.1
_OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.max_receive_message_length", 32 << 20),
]


class Rpc:
    """A connection, which threads may share. `repeats` counts the calls that may have taken effect twice."""

    def __init__(self, address: str, ca: Path | None, token: str | None, patience: float) -> None:
        """A call is given up after `patience` seconds."""
        if ca is None:
            self._channel = grpc.insecure_channel(address, _OPTIONS)
        else:
            self._channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca.read_bytes()), _OPTIONS)
        self._metadata = [] if token is None else [("authorization", f"Bearer {token}")]
        self._patience = patience
        self.repeats = 0

    def __call__(self, method: Method, /, **fields: Any) -> Any:
        """The answer to a call. Raises `RefusedError`."""
        give_up = time.monotonic() + self._patience
        while True:
            try:
                return self.once(method, **fields)
            except RefusedError as error:
                if error.reason == "MEMORY_LOW" or not error.is_transient or time.monotonic() > give_up:
                    raise
                self.repeats += error.is_in_doubt
                time.sleep(_RETRY_PAUSE)

    def once(self, method: Method, /, **fields: Any) -> Any:
        """The same without retries."""
        call = self._channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        try:
            return call(method.request(**fields), metadata=self._metadata, timeout=self._patience)
        except grpc.RpcError as error:
            raise refusal_of_call(error) from None

    def unless_full(self, method: Method, /, **fields: Any) -> Any:
        """The answer to a call, or None if it is refused for lack of memory."""
        try:
            return self(method, **fields)
        except RefusedError as error:
            if error.reason != "MEMORY_LOW":
                raise
            return None

    def stream(self, method: Method, requests: Iterator[Any]) -> Any:
        """Open a stream in both directions. The result yields its answers, and has `cancel`."""
        call = self._channel.stream_stream(method.path, method.request.SerializeToString, method.response.FromString)
        return call(requests, metadata=self._metadata)

    def close(self) -> None:
        """Disconnect, which cancels all streams."""
        self._channel.close()


def failures(results: Any) -> list[RefusedError]:
    """The transient errors among the results of a batch. Any other error is raised."""
    errors = [refusal(result.failure) for result in results if result.HasField("failure")]
    for error in errors:
        if not error.is_transient:
            raise error
    return errors
