"""The settings of a namespace, and what it holds.

Invariant: settings that were read can be passed to `create` and `update`.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, Required, Self, TypedDict

from lockstep.arguments import WrongTypeError, choice, flag, integer, millis
from lockstep.connection.wire import cache
from lockstep.errors import RefusedError, refusal
from lockstep.locks.view import constant

__all__ = [
    "NamespaceDefinition",
    "NamespaceInfo",
    "NamespaceOptions",
    "NamespaceSettings",
    "RedisSettings",
    "RedisStatus",
    "apply",
]

_POLICIES = {"back": "WRITE_POLICY_BACK", "back-local": "WRITE_POLICY_BACK_LOCAL", "through": "WRITE_POLICY_THROUGH"}
_EVICTIONS = {"none": "EVICTION_NONE", "lru": "EVICTION_LRU"}


class RedisSettings(TypedDict, total=False):
    """The Redis behind a namespace; docs/use/backing-redis.md explains it. Certificates and the key are PEM texts."""

    url: Required[str]
    password: str
    authorities: str
    client_certificate: str
    client_key: str


class _WithoutDurations(TypedDict, total=False):
    write_policy: Literal["back", "back-local", "through"] | None
    max_bytes: int
    max_value_bytes: int
    eviction: Literal["none", "lru"]
    near_cache: bool
    require_encryption: bool
    one_shard: bool
    spread: bool
    deletion_protection: bool
    redis: RedisSettings | None


class NamespaceSettings(_WithoutDurations, total=False):
    """The arguments of `Cache.create`, with times in seconds."""

    default_ttl: float
    write_back_delay: float


class NamespaceOptions(_WithoutDurations, total=False):
    """`NamespaceSettings` as arguments, where a time may also be a `timedelta`."""

    default_ttl: float | timedelta
    write_back_delay: float | timedelta


def apply(changes: Mapping[str, Any], settings: Any) -> Any:
    """Check the changes, and make them in a `NamespaceSettings` message."""
    # The delay belongs to one policy.
    if changes.get("write_policy", "back-local") != "back-local":
        settings.write_back_delay_ms = 0
    for name, value in changes.items():
        match name:
            case "default_ttl":
                settings.default_ttl_ms = 0 if value == math.inf else millis(name, value)
            case "write_policy":
                settings.write_policy = 0 if value is None else choice(name, value, _POLICIES)
            case "write_back_delay":
                settings.write_back_delay_ms = millis(name, value)
            case "max_bytes":
                settings.max_bytes = integer(name, value, 0, (1 << 64) - 1)
            case "max_value_bytes":
                settings.max_value_bytes = integer(name, value, 0, (1 << 32) - 1)
            case "eviction":
                settings.eviction = choice(name, value, _EVICTIONS)
            case "near_cache":
                settings.no_near_cache = not flag(name, value)
            case "require_encryption" | "one_shard" | "spread" | "deletion_protection":
                setattr(settings, name, flag(name, value))
            case "redis":
                settings.ClearField("redis")
                settings.MergeFrom(cache.NamespaceSettings(redis=value))
            case _:
                raise WrongTypeError(
                    f"a namespace has no setting {name!r}: {', '.join(NamespaceSettings.__annotations__)}"
                )
    return settings


@dataclass(frozen=True)
class NamespaceDefinition:
    """A namespace."""

    name: str
    settings: NamespaceSettings
    """Without the password and the client certificate of its Redis."""
    revision: int
    """Grows with every change of the settings."""
    manager: str
    """What manages it, such as a Kubernetes object: nothing else can change it. Empty if nothing does."""

    @classmethod
    def from_wire(cls, namespace: Any) -> Self:
        """Take over a `Namespace`."""
        of = namespace.settings
        policy = constant(of, "write_policy")
        settings = NamespaceSettings(
            default_ttl=of.default_ttl_ms / 1000 or math.inf,
            write_policy="back-local" if policy == "local" else policy,
            write_back_delay=of.write_back_delay_ms / 1000,
            max_bytes=of.max_bytes,
            max_value_bytes=of.max_value_bytes,
            eviction="lru" if constant(of, "eviction") == "lru" else "none",
            near_cache=not of.no_near_cache,
            require_encryption=of.require_encryption,
            one_shard=of.one_shard,
            spread=of.spread,
            deletion_protection=of.deletion_protection,
            redis=RedisSettings(url=of.redis.url, authorities=of.redis.authorities) if of.HasField("redis") else None,
        )
        return cls(namespace.name, settings, namespace.revision, namespace.manager)


@dataclass(frozen=True)
class RedisStatus:
    """How the cluster and the Redis behind a namespace get on."""

    unsaved_keys: int
    """Changed keys that Redis may lack."""
    unsaved_bytes: int
    failure: RefusedError | None
    """Why it cannot be used; None if it can."""


@dataclass(frozen=True)
class NamespaceInfo:
    """A namespace, and what it holds."""

    namespace: NamespaceDefinition
    keys: int
    bytes: int
    """Of the keys and their values."""
    redis: RedisStatus | None

    @classmethod
    def from_wire(cls, found: Any) -> Self:
        """Take over a `GetNamespaceResponse`."""
        redis = None
        if found.HasField("redis"):
            failure = refusal(found.redis.failure) if found.redis.HasField("failure") else None
            redis = RedisStatus(found.redis.unsaved_keys, found.redis.unsaved_bytes, failure)
        return cls(NamespaceDefinition.from_wire(found.namespace), found.keys, found.bytes, redis)
