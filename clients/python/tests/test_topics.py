"""Topics through the blocking client; the conformance suite covers the asyncio one."""

import pytest
from cluster import Cluster

import lockstep


def test_a_topic_is_listed_published_to_and_deleted(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        topic, queue = client.topic(name), client.queue(name)
        topic.create()
        with pytest.raises(lockstep.RefusedError) as refused:
            topic.subscribe(name)
        assert refused.value.reason == "QUEUE_NOT_FOUND"
        queue.create()
        with pytest.raises(lockstep.InvalidArgumentError):
            topic.subscribe(name, headers={"count": 1})
        topic.subscribe(name, headers={"kind": "sale"})
        assert lockstep.TopicInfo(name, {name: {"kind": "sale"}}, "") in client.list_topics(page_size=1_000).items

        with topic.producer() as producer:
            sale = lockstep.Message("one", id="1", headers={"kind": "sale"})
            assert [producer.publish(message) for message in (sale, sale, "other")] == [(0, 0), (None, None), (0, 0)]
        topic.delete(force=True)
        assert queue.depth().ready == 1
        with pytest.raises(lockstep.RefusedError) as refused:
            topic.describe()
        assert refused.value.reason == "TOPIC_NOT_FOUND"
