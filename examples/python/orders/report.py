"""Prints the revenue for each message of the schedule. One that comes while no process runs waits in the queue."""

from datetime import UTC, datetime

import lockstep


def report(delivery: lockstep.Delivery) -> None:
    """Print one line."""
    due = datetime.fromtimestamp(int(delivery.message.headers["lockstep-scheduled-ms"]) / 1000, UTC)
    revenue = client.cache("shop").get("revenue")
    print("report of", due.isoformat(), "revenue", int(revenue.value) if revenue else 0, flush=True)


with lockstep.connect() as client:
    client.queue("reports").work(report, concurrency=1)
