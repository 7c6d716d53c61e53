"""A gRPC proxy in front of one node, which delays answers or replaces them with errors."""

import asyncio
import collections
from collections.abc import AsyncIterator, Callable
from typing import Any, Self

import grpc
from google.rpc import error_details_pb2, status_pb2

from lockstep import aio
from lockstep.opening import Opening

# What to do with the nth call of a method, counted from 1: pass it on, or answer it with `Refusal`.
Rule = Callable[[int], "Refusal | None"]


class Refusal:
    """An error with a reason. With `is_carried_out`, the node gets the request all the same."""

    def __init__(self, reason: str, code: grpc.StatusCode, *, is_carried_out: bool = False) -> None:
        self.is_carried_out = is_carried_out
        self._code = code
        self._status = status_pb2.Status(code=code.value[0])
        self._status.details.add().Pack(error_details_pb2.ErrorInfo(domain="lockstep.dev", reason=reason))

    async def send(self, context: Any) -> None:
        await context.abort(self._code, "refused", (("grpc-status-details-bin", self._status.SerializeToString()),))


LOST = Refusal("UNKNOWN_OUTCOME", grpc.StatusCode.UNKNOWN, is_carried_out=True)
DENIED = Refusal("PERMISSION_DENIED", grpc.StatusCode.PERMISSION_DENIED)
NO_LEADER = Refusal("NO_LEADER", grpc.StatusCode.UNAVAILABLE)


class Proxy(grpc.GenericRpcHandler):
    """Methods are named without their service, such as `CreateQueue`."""

    def __init__(self, node: str) -> None:
        self._node = grpc.aio.insecure_channel(node)
        self._server = grpc.aio.server(handlers=[self], options=[("grpc.http2.max_ping_strikes", 0)])
        self.address = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        self.rules: dict[str, Rule] = {}
        self.delays: dict[str, float] = collections.defaultdict(float)
        """For how many seconds each answer of a method is held back."""
        self.sends_headers = False
        """Whether a call gets headers before its first answer. Without them, a client uses no stream for the cache."""
        self.calls: collections.Counter[str] = collections.Counter()
        self.metadata: dict[str, dict[str, Any]] = {}
        """Of the last call of each method."""
        self.requests: dict[str, list[bytes]] = collections.defaultdict(list)

    def connect(self, **options: Any) -> Opening[aio.Client]:
        return aio.connect(self.address, only_endpoints=True, **options)

    async def __aenter__(self) -> Self:
        await self._server.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._server.stop(None)
        await self._node.close()

    def service(self, details: Any) -> Any:
        async def handle(requests: AsyncIterator[bytes], context: Any) -> None:
            await self._forward(details.method, requests, context)

        return grpc.stream_stream_rpc_method_handler(handle)

    async def _forward(self, path: str, requests: AsyncIterator[bytes], context: Any) -> None:
        method, loop = path.rpartition("/")[2], asyncio.get_running_loop()
        self.calls[method] += 1
        self.metadata[method] = dict(tuple(context.invocation_metadata()))
        refusal = self.rules.get(method, lambda _: None)(self.calls[method])
        if refusal is not None and not refusal.is_carried_out:
            await refusal.send(context)
        if self.sends_headers:
            await context.send_initial_metadata((("via", "proxy"),))

        async def recorded() -> AsyncIterator[bytes]:
            async for request in requests:
                self.requests[method].append(request)
                yield request

        call = self._node.stream_stream(path)(recorded(), metadata=tuple(context.invocation_metadata()))
        answers: asyncio.Queue[tuple[float, bytes | grpc.aio.AioRpcError | None]] = asyncio.Queue()

        async def read() -> None:
            try:
                async for answer in call:
                    answers.put_nowait((loop.time(), answer))
                answers.put_nowait((loop.time(), None))
            except grpc.aio.AioRpcError as error:
                answers.put_nowait((loop.time(), error))

        reading = asyncio.create_task(read())
        try:
            while True:
                came, answer = await answers.get()
                await asyncio.sleep(came + self.delays[method] - loop.time())
                if refusal is not None:
                    await refusal.send(context)
                if answer is None:
                    return
                if isinstance(answer, grpc.aio.AioRpcError):
                    await context.abort(answer.code(), answer.details(), tuple(answer.trailing_metadata()))
                await context.write(answer)
        finally:
            reading.cancel()
            call.cancel()
