"""Provokes a deadlock, which no command of lockstepctl can, so that `deadlocks` has something to print."""

from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pool, message_factory

from describe import protos

_LIMIT = 60
_LOCKS = "lockstep.lock.v1.LockService"
_SESSIONS = "lockstep.session.v1.SessionService"


def provoke(source: Path, endpoint: str) -> None:
    """Let two owners wait for each other until the cluster breaks the cycle. It speaks the checkout's own protos."""
    pool = descriptor_pool.DescriptorPool()
    for file in protos.files(source):
        pool.Add(file)
    # The channel closes first, which ends the wait that is left.
    with ThreadPoolExecutor() as threads, grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)]) as channel:

        def call(service: str, name: str, **fields: Any) -> Any:
            method = pool.FindMethodByName(f"{service}.{name}")
            request, response = map(message_factory.GetMessageClass, [method.input_type, method.output_type])
            answer = channel.unary_unary(f"/{service}/{name}")(request(**fields).SerializeToString(), timeout=_LIMIT)
            return response.FromString(answer)

        session = call(_SESSIONS, "OpenSession", ttl_ms=600_000).session_id

        def acquire(owner: str, name: str) -> None:
            operation = {"owner": owner, "locks": [{"name": name, "mode": "LOCK_MODE_EXCLUSIVE"}]}
            call(_LOCKS, "Acquire", session_id=session, operation=operation)

        acquire("a", "left")
        acquire("b", "right")
        first = next(as_completed([threads.submit(acquire, "a", "right"), threads.submit(acquire, "b", "left")]))
        refusal = first.exception()
        assert isinstance(refusal, grpc.RpcError), "a wait in a cycle was granted"
        assert refusal.code() == grpc.StatusCode.ABORTED, refusal
