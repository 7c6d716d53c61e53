"""What a web server does to a client: requests in tasks of their own, on an event loop that is busy."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from typing import Any

from fastapi import FastAPI


def get(app: FastAPI, path: str) -> asyncio.Task[int]:
    """Make a request in a task of its own, as a server does. The result is its status, or the app's exception."""
    sent: list[Any] = []

    async def send(message: Any) -> None:
        sent.append(message)

    async def serve() -> int:
        scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
        await app(scope, asyncio.Future, send)
        return sent[0]["status"]

    return asyncio.create_task(serve())


@contextlib.asynccontextmanager
async def busy_loop(turn: float) -> AsyncIterator[None]:
    async def block() -> None:
        while True:
            time.sleep(turn)  # noqa: ASYNC251 - as a handler that computes
            await asyncio.sleep(0)

    blocking = asyncio.create_task(block())
    try:
        yield
    finally:
        blocking.cancel()
