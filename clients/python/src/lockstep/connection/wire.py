"""The messages and calls of Lockstep's gRPC interfaces.

Invariant: they are what the .proto files say. `descriptors.bin` is generated from those (`make gen`), and the classes
are made of it when this module is imported, so there is no generated Python code that could be stale or too new.
"""

import re
from dataclasses import dataclass
from importlib.resources import files
from types import SimpleNamespace
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

__all__ = [
    "AUTH",
    "CACHE",
    "CLUSTER",
    "LOCKS",
    "QUEUES",
    "SCHEDULES",
    "SESSIONS",
    "TOPICS",
    "Method",
    "cache",
    "cluster",
    "lock",
    "queue",
    "sessions",
]


@dataclass(frozen=True)
class Method:
    """A call: its path, and the types of what is sent and answered."""

    path: str
    request: Any
    response: Any
    only_reads: bool = False
    """True if an attempt whose answer is lost leaves nothing in doubt."""
    has_steps: bool = False
    """True if a node may refuse it after a part is done, such as the purge of the first partitions."""
    is_administrative: bool = False
    """True for a change that needs a request id, or a late copy of it could undo the caller's next one."""
    metadata: tuple[tuple[str, str], ...] = ()
    """Sent with each attempt."""


_READS = ("Get", "Inspect", "KeepAlive", "List", "Locate", "Peek", "Scan", "Validate", "WhoAmI")
_ADMINISTRATIVE = re.compile(
    "(Activate|Add|Create|Declare|Delete|Drain|Put|Remove|Replace|Resize|Revoke|Update).+"
    "|(Purge|Redrive).*|(Pause|Resume)Schedule|Subscribe|Unsubscribe"
)
_SERVICES_WITH_STEPS = ("ClusterService", "QueueService", "TopicService")

_pool = descriptor_pool.DescriptorPool()
_descriptors = files(__package__).joinpath("descriptors.bin").read_bytes()
for _file in descriptor_pb2.FileDescriptorSet.FromString(_descriptors).file:
    _pool.AddSerializedFile(_file.SerializeToString())


def _messages(name: str) -> SimpleNamespace:
    """The message classes of `lockstep.NAME.v1`."""
    file = _pool.FindFileByName(f"lockstep/{name}/v1/{name}.proto")
    types = file.message_types_by_name.items()
    return SimpleNamespace(**{name: message_factory.GetMessageClass(message) for name, message in types})


def _service(name: str) -> SimpleNamespace:
    """The methods of a service."""
    service = _pool.FindServiceByName(name)
    return SimpleNamespace(
        **{
            method.name: Method(
                path=f"/{service.full_name}/{method.name}",
                request=message_factory.GetMessageClass(method.input_type),
                response=message_factory.GetMessageClass(method.output_type),
                only_reads=method.name.startswith(_READS),
                has_steps=service.name in _SERVICES_WITH_STEPS or method.name.endswith("Namespace"),
                is_administrative=_ADMINISTRATIVE.fullmatch(method.name) is not None,
            )
            for method in service.methods
        }
    )


cache = _messages("cache")
cluster = _messages("cluster")
lock = _messages("lock")
queue = _messages("queue")
sessions = _messages("session")

AUTH = _service("lockstep.auth.v1.AuthService")
CACHE = _service("lockstep.cache.v1.CacheService")
CLUSTER = _service("lockstep.cluster.v1.ClusterService")
LOCKS = _service("lockstep.lock.v1.LockService")
QUEUES = _service("lockstep.queue.v1.QueueService")
SCHEDULES = _service("lockstep.queue.v1.ScheduleService")
SESSIONS = _service("lockstep.session.v1.SessionService")
TOPICS = _service("lockstep.queue.v1.TopicService")
