"""300 requests at once in a busy process: never two inside, no false deadlock, no lost session."""

import asyncio
import collections
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster
from fastapi import Depends, FastAPI
from serving import busy_loop, get

import lockstep
from lockstep import aio

REQUESTS, ORDERS = 300, 30


class Orders:
    """Records how many requests were at work on an order when each began."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._inside: collections.Counter[int] = collections.Counter()
        self.found: list[int] = []

    @contextlib.contextmanager
    def work_on(self, order: int) -> Iterator[None]:
        with self._mutex:
            self.found.append(self._inside[order])
            self._inside[order] += 1
        yield
        with self._mutex:
            self._inside[order] -= 1


@pytest.fixture
def orders() -> Iterator[Orders]:
    orders = Orders()
    yield orders
    assert orders.found == [0] * REQUESTS


@pytest.fixture
def blocking(node: Cluster, name: str) -> Iterator[lockstep.Client]:
    """Its session must outlive the test."""
    with lockstep.connect(*node.endpoints, request_timeout=60) as client, client.lock(name):
        yield client


async def serve_all(app: FastAPI) -> None:
    async with busy_loop(0.005):
        # Neighbours want the same order.
        statuses = await asyncio.gather(*(get(app, f"/{nth * ORDERS // REQUESTS}") for nth in range(REQUESTS)))
    assert statuses == [200] * REQUESTS


async def test_a_blocking_dependency(blocking: lockstep.Client, orders: Orders, name: str) -> None:
    app = FastAPI()

    def locked(order: int) -> Iterator[None]:
        with blocking.lock(f"{name}/{order}"), orders.work_on(order):
            yield

    # Fewer than the pool's 40 threads, or the waiters would leave none for the holder's endpoint.
    @app.get("/{order}", dependencies=[Depends(locked, max_concurrency=30)])
    def ship() -> None:
        time.sleep(0.001)

    await serve_all(app)


async def test_an_async_dependency(node: Cluster, orders: Orders, name: str) -> None:
    app = FastAPI()

    async def locked(order: int) -> AsyncIterator[None]:
        async with client.lock(f"{name}/{order}"):
            with orders.work_on(order):
                yield

    @app.get("/{order}", dependencies=[Depends(locked)])
    def ship() -> None:
        time.sleep(0.001)

    async with aio.connect(*node.endpoints, request_timeout=60) as client, client.lock(name):
        await serve_all(app)


def test_a_thread_pool(blocking: lockstep.Client, orders: Orders, name: str) -> None:
    all_began = threading.Barrier(REQUESTS, timeout=60)

    def ship(nth: int) -> None:
        all_began.wait()
        with blocking.lock(f"{name}/{nth % ORDERS}"), orders.work_on(nth % ORDERS):
            sum(range(200_000))
            time.sleep(0.001)

    with ThreadPoolExecutor(REQUESTS) as pool:
        list(pool.map(ship, range(REQUESTS)))
