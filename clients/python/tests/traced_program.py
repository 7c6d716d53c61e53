"""An application that uses OpenTelemetry. It prints its spans as JSON.

A process can set its tracer provider only once, so this is a program of its own.
"""

import asyncio
import contextlib
import json
import sys
import threading

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import lockstep
from lockstep import aio

span = trace.get_tracer("application").start_as_current_span


def blocking(client: lockstep.Client) -> None:
    jobs, stop = client.queue("jobs"), threading.Event()
    jobs.create()

    def handle(delivery: lockstep.Delivery) -> None:
        with span("handler"), delivery, span("nested"):
            stop.set()

    with jobs.producer() as producer:
        with span("block"):
            producer.send("1")
        with jobs.consumer() as consumer:
            with contextlib.suppress(KeyError), consumer.receive(), span("failed"):
                raise KeyError
            with span("after"), consumer.receive(), span("again"):
                pass
        with span("worker"):
            producer.publish("2")
    jobs.work(handle, stop=stop)
    with span("locking"), client.lock("a"):
        pass


async def awaiting(endpoint: str) -> None:
    stop = asyncio.Event()

    async def handle(_: aio.Delivery) -> None:
        with span("handler"):
            stop.set()

    async with aio.connect(endpoint) as client:
        events = client.topic("events")
        await events.create()
        await events.subscribe("jobs")
        async with events.producer() as producer:
            with span("asyncio"):
                await producer.publish("3")
        await client.queue("jobs").work(handle, stop=stop)


def main(endpoint: str) -> None:
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    with lockstep.connect(endpoint) as client:
        # Frameworks often set it up after the client.
        trace.set_tracer_provider(provider)
        blocking(client)
    asyncio.run(awaiting(endpoint))
    rows = [
        [it.name + ("" if it.status.is_ok else "!"), it.context.trace_id, it.context.span_id, parent]
        for it in exporter.get_finished_spans()
        for parent in [it.parent.span_id if it.parent else 0]
    ]
    print(json.dumps(rows))


if __name__ == "__main__":
    main(sys.argv[1])
