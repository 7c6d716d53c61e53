"""Schedules, beyond the conformance suite."""

from dataclasses import replace

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import InvalidArgumentError, Message, RefusedError


def test_a_schedule_publishes_to_a_topic_and_is_listed(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        queue, topic, schedule = client.queue(name), client.topic(name), client.schedule(name)
        queue.create()
        topic.create()
        topic.subscribe(name)
        for targets in ({}, {"queue": name, "topic": name}):
            with pytest.raises(InvalidArgumentError, match="either queue or topic"):
                schedule.put("tick", cron="@daily", **targets)
        with pytest.raises(RefusedError, match="INVALID_ARGUMENT"):
            schedule.put("tick", cron="@daily", time_zone="Europe/Atlantis", topic=name)

        message = Message(b"tick", key="k", headers={"kind": "tick"})
        schedule.put(message, cron="* * * * * *", topic=name, catch_up=0)
        with queue.consumer() as consumer, consumer.receive(60) as delivery:
            headers = dict(delivery.message.headers)
        due = int(headers.pop("lockstep-scheduled-ms")) / 1000
        assert headers == {"kind": "tick", "lockstep-schedule": name}
        assert until("it is recorded", lambda: schedule.describe().last).timestamp() >= due

        schedule.put(message, cron="0 0 29 2 *", topic=name, catch_up=0)
        found = schedule.describe()
        assert (found.queue, found.topic, found.message, found.catch_up) == (None, name, message, 0)
        assert (found.next.month, found.next.day, found.time_zone) == (2, 29, "UTC")
        (listed,) = (it for it in client.list_schedules(page_size=1) if it.name == name)
        assert replace(listed, last=found.last) == replace(found, message=None)
        schedule.delete(force=True)
