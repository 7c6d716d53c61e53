"""A topic by its name.

Invariant: a message is confirmed once every queue has it that was subscribed when it was sent, and whose filter it
matches.
"""

import weakref
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import TOPICS, queue
from lockstep.errors import InvalidArgumentError
from lockstep.opening import Opening
from lockstep.paging import Page
from lockstep.queues.producer import Producer

__all__ = ["Topic", "TopicInfo", "list_topics"]


@dataclass(frozen=True)
class TopicInfo:
    """A topic, as the cluster describes it."""

    name: str
    subscriptions: Mapping[str, Mapping[str, str]]
    """By the queue's name: the headers that a message must have to get there."""
    manager: str
    """What alone may change it, such as a Kubernetes object; empty if anybody may."""
    makers: Mapping[str, str] = field(default_factory=dict, compare=False)
    """By the queue's name: the user who subscribed it last, if that is known."""
    suspended: frozenset[str] = frozenset()
    """The queues that get no messages, because their makers lack the right to them or to the topic."""

    @classmethod
    def from_wire(cls, topic: Any) -> Self:
        """Convert a node's answer."""
        return cls(
            topic.name,
            {one.queue: dict(one.filter) for one in topic.subscriptions},
            topic.manager,
            {one.queue: one.maker for one in topic.subscriptions if one.maker},
            frozenset(one.queue for one in topic.subscriptions if one.suspended),
        )


class Topic:
    """One topic."""

    def __init__(self, nodes: Nodes, name: str, users: weakref.WeakSet[Any]) -> None:
        """Name a topic, which may not exist yet."""
        self._nodes = nodes
        self._users = users
        self.name = name

    async def create(self) -> None:
        """Create the topic. If it exists, it stays as it is."""
        await self._nodes.call(TOPICS.CreateTopic, queue.CreateTopicRequest(name=self.name))

    async def delete(self, *, force: bool = False) -> None:
        """Delete the topic; with `force`, even if something else manages it. The queues keep their messages."""
        manager = (await self.describe()).manager if force else ""
        await self._nodes.delete(TOPICS.DeleteTopic, queue.DeleteTopicRequest(name=self.name, manager=manager))

    async def describe(self) -> TopicInfo:
        """Its subscriptions."""
        found = await self._nodes.call(TOPICS.GetTopic, queue.GetTopicRequest(name=self.name))
        return TopicInfo.from_wire(found.topic)

    async def subscribe(self, queue_name: str, *, headers: Mapping[str, str] | None = None) -> None:
        """Have a queue get what is published from now on, or replace its filter.

        With `headers`, it gets only the messages that have all of them, with exactly these values.
        """
        try:
            request = queue.SubscribeRequest(topic=self.name, queue=queue_name, filter=headers)
        except (TypeError, ValueError) as error:
            raise InvalidArgumentError("the queue's name, and the names and values of headers, must be str") from error
        await self._nodes.call(TOPICS.Subscribe, request)

    async def unsubscribe(self, queue_name: str) -> None:
        """End a subscription, if there is one. The queue keeps its messages."""
        await self._nodes.call(TOPICS.Unsubscribe, queue.UnsubscribeRequest(topic=self.name, queue=queue_name))

    def producer(self) -> Opening[Producer]:
        """Send messages to all its subscriptions."""

        async def opening() -> Producer:
            self._nodes.check()
            producer = Producer(self._nodes, self.name, is_topic=True)
            self._users.add(producer)
            return producer

        return Opening(opening())


async def list_topics(nodes: Nodes, page_size: int, page_token: str, *, readable_only: bool) -> Page[TopicInfo]:
    """A page of topics, by name."""
    request = queue.ListTopicsRequest(page_size=page_size, page_token=page_token, readable_only=readable_only)
    found = await nodes.call(TOPICS.ListTopics, request)
    return Page(list(map(TopicInfo.from_wire, found.topics)), found.next_page_token)
