"""The cluster's status, its nodes, and its users.

Invariant: this adds nothing to what the nodes say. Every change may be repeated.
"""

import hashlib
import logging
import math
import secrets
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, Self

from lockstep.arguments import WrongTypeError, integer, text
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import AUTH, CLUSTER, Method
from lockstep.errors import InvalidArgumentError
from lockstep.locks.view import constant, moment

__all__ = ["Admin", "ClusterStatus", "HealthProblem", "Identity", "NodeStatus", "Quota", "ShardStatus", "Token", "User"]

# How long a node may take to hand its shards over, in seconds.
_TRANSFER_LIMIT = 60.0


@dataclass(frozen=True)
class HealthProblem:
    """Something that is wrong with a node."""

    kind: str
    """`disk_slow`, `disk_stalled`, `disk_low`, `memory_low`, `damage`, `peer_unreachable`, or `unknown`."""
    message: str
    """The cause and the remedy."""
    peers: tuple[int, ...]
    """The nodes that it cannot reach."""
    shards: tuple[int, ...]
    """The shards whose replicas are damaged."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `HealthProblem`."""
        known = of.kind and of.DESCRIPTOR.fields_by_name["kind"].enum_type.values_by_number.get(of.kind)
        kind = known.name.removeprefix("HEALTH_PROBLEM_KIND_").lower() if known else "unknown"
        return cls(kind, of.message, tuple(of.peers), tuple(of.shards))


@dataclass(frozen=True)
class NodeStatus:
    """A node."""

    id: int
    name: str
    client_address: str
    version: str
    zone: str
    lifecycle: Literal["active", "draining", "lost", "unspecified"]
    is_reachable: bool
    is_ready: bool
    not_ready: str
    """Why it is not ready; empty if it is, or did not answer."""
    shards_led: int
    shards_placed: int
    """A node that is drained can be removed once this is 0."""
    disk_free_bytes: int
    disk_total_bytes: int
    disk_min_free_bytes: int
    """With less free space, it refuses writes to large queues and namespaces."""
    memory_bytes: int
    memory_limit_bytes: int
    """0 if that is unknown."""
    memory_watermark_bytes: int
    """With so much data in memory, it refuses writes to large queues and namespaces."""
    problems: tuple[HealthProblem, ...] = ()
    """Empty if it is healthy, or did not answer."""
    avoids_leadership: bool = False
    """True after `transfer_leaders`: it leads only what no other node can."""
    memory_data_bytes: int = 0
    """What its data takes in memory. This counts against the watermark."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `NodeStatus`."""
        same = ("name", "client_address", "version", "zone", "not_ready", "shards_led", "shards_placed")
        resources = ("disk_min_free_bytes", "memory_bytes", "memory_limit_bytes", "memory_watermark_bytes")
        return cls(
            **{name: getattr(of.resources, name) for name in resources},
            id=of.node_id,
            lifecycle=constant(of, "lifecycle"),
            is_reachable=of.reachable,
            is_ready=of.ready,
            problems=tuple(map(HealthProblem.from_wire, of.health.problems)),
            avoids_leadership=of.avoids_leadership,
            memory_data_bytes=of.resources.memory_data_bytes,
            **{name: getattr(of, name) for name in (*same, "disk_free_bytes", "disk_total_bytes")},
        )


@dataclass(frozen=True)
class ShardStatus:
    """A shard. Nodes are named by their ids."""

    shard: int
    leader: int | None
    term: int
    voters: list[int]
    lag: dict[int, int]
    """Log entries that each replica is behind the leader."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `ShardStatus`."""
        voters = [replica.node_id for replica in of.replicas if replica.voter]
        return cls(of.shard, of.leader or None, of.term, voters, {it.node_id: it.lag for it in of.replicas})


@dataclass(frozen=True)
class ClusterStatus:
    """The cluster, as one node sees it."""

    cluster_id: str
    nodes: list[NodeStatus]
    shards: list[ShardStatus]
    revision: int
    """For the `if_revision` of a change."""
    is_settled: bool
    """True if nothing is to be moved."""
    obstacles: list[str]
    """What keeps the placement from being as it should be."""
    cluster_version: int
    available_cluster_version: int
    """What `finalize_upgrade` would raise the version to; 0 if there is nothing to raise."""
    lock_shards: int = 0
    """Locks and sessions live in data shards 1 to this number."""


@dataclass(frozen=True)
class Identity:
    """Who a node takes this client for."""

    name: str
    """Empty if the node does not ask."""
    proof: str
    """`certificate`, `token`, `service-account`, `oidc` or `none`."""
    rules: list[str]


@dataclass(frozen=True)
class User:
    """A user."""

    name: str
    roles: list[str]
    rules: list[str]
    """What it may do beside its roles."""
    tokens: dict[str, datetime | None]
    """The ids of its tokens, and when each expires."""
    manager: str
    """What manages it, such as a Kubernetes object; empty if nothing does."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `User`."""
        tokens = {token.id: moment(token.expires_at_ms) if token.expires_at_ms else None for token in of.tokens}
        return cls(of.name, list(of.roles), _texts(of.rules), tokens, of.manager)


@dataclass(frozen=True)
class Token:
    """A new token."""

    id: str
    secret: str = field(repr=False)
    """What its user passes to `connect`. The cluster keeps only its hash."""


@dataclass(frozen=True)
class Quota:
    """How much memory a tenant may take. The tenant `shop` has all queues, namespaces and locks named `shop.*`."""

    tenant: str
    memory_bytes: int
    """For one copy of its data, in all shards together."""
    used_memory_bytes: int | None
    """An estimate of what it takes; None until a new quota has been measured."""
    manager: str
    """What manages it, such as a Kubernetes object; empty if nothing does."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `Quota`."""
        used = of.used_memory_bytes if of.HasField("used_memory_bytes") else None
        return cls(of.tenant, of.memory_bytes, used, of.manager)


class Admin:
    """What operators do. A rule is `SERVICE VERB NAMES`, such as `queue use orders/*`."""

    def __init__(self, nodes: Nodes) -> None:
        """Use the connections of a client."""
        self._nodes = nodes

    async def status(self) -> ClusterStatus:
        """Nodes and shards, as the node that answers sees them. It needs no quorum."""
        of = await self._call(CLUSTER.GetStatus)
        return ClusterStatus(
            cluster_id=of.cluster_id,
            nodes=list(map(NodeStatus.from_wire, of.nodes)),
            shards=list(map(ShardStatus.from_wire, of.shards)),
            revision=of.revision,
            is_settled=of.settled,
            obstacles=list(of.obstacles),
            cluster_version=of.cluster_version,
            available_cluster_version=of.available_cluster_version,
            lock_shards=of.lock_shards or len(of.shards) - 1,
        )

    async def drain_node(self, node: int, *, if_revision: int | None = None) -> None:
        """Have all replicas moved away from a node. It goes on serving meanwhile."""
        await self._change(CLUSTER.DrainNode, node, if_revision)

    async def activate_node(self, node: int, *, if_revision: int | None = None) -> None:
        """Make a draining or lost node active again."""
        await self._change(CLUSTER.ActivateNode, node, if_revision)

    async def replace_node(self, node: int, *, if_revision: int | None = None) -> None:
        """Declare a node lost, so that its replicas are replaced."""
        await self._change(CLUSTER.ReplaceNode, node, if_revision)

    async def remove_node(self, node: int, *, if_revision: int | None = None) -> None:
        """Take a node that holds nothing out of the cluster."""
        await self._change(CLUSTER.RemoveNode, node, if_revision)

    async def transfer_leaders(self, node: int, *, shard: int | None = None, to: int | None = None) -> list[int]:
        """Hand over the shards that a node leads, and return those that nobody took in time."""
        request = CLUSTER.TransferLeaders.request(node_id=_node_id(node), shard=shard, to_node_id=to)
        done = await self._nodes.call(CLUSTER.TransferLeaders, request, limit=_TRANSFER_LIMIT, patience=math.inf)
        return list(done.kept)

    async def finalize_upgrade(self) -> int:
        """Raise the cluster version, and return it. Older releases cannot join from then on."""
        return int((await self._call(CLUSTER.RaiseClusterVersion)).version)

    async def who_am_i(self) -> Identity:
        """Who the node takes this client for, and all rules that apply to it."""
        found = await self._call(AUTH.WhoAmI)
        return Identity(found.name, found.proof, _texts(found.rules))

    async def users(self) -> list[User]:
        """All users, by name."""
        return list(map(User.from_wire, (await self._call(AUTH.ListUsers)).users))

    async def put_user(self, name: str, *, roles: Iterable[str] = (), rules: Iterable[str] = ()) -> None:
        """Create a user, or replace its roles and rules. Its tokens stay."""
        _warn(await self._call(AUTH.PutUser, name=name, roles=_listed("roles", roles), rules=_rules(rules)))

    async def delete_user(self, name: str, *, force: bool = False) -> None:
        """Delete a user and its tokens; with `force`, even if something else manages it."""
        manager = next((user.manager for user in await self.users() if user.name == name), "") if force else ""
        _warn(await self._call(AUTH.DeleteUser, name=name, manager=manager))

    async def roles(self) -> dict[str, list[str]]:
        """The rules of each role."""
        return {role.name: _texts(role.rules) for role in (await self._call(AUTH.ListRoles)).roles}

    async def put_role(self, name: str, rules: Iterable[str]) -> None:
        """Create a role, or replace its rules."""
        _warn(await self._call(AUTH.PutRole, name=name, rules=_rules(rules)))

    async def delete_role(self, name: str) -> None:
        """Delete a role that no user has."""
        await self._call(AUTH.DeleteRole, name=name)

    async def add_token(self, user: str, *, expires: datetime | None = None) -> Token:
        """Give a user one more token."""
        secret = f"{text('user', user)}.{secrets.token_hex(32)}"
        expires_at_ms = 0 if expires is None else max(1, round(expires.timestamp() * 1000))
        digest = hashlib.sha256(secret.encode()).digest()
        added = await self._call(AUTH.AddToken, user=user, sha256=digest, expires_at_ms=expires_at_ms)
        return Token(added.token.id, secret)

    async def revoke_token(self, user: str, token_id: str) -> None:
        """Revoke a token, and end the streams that were opened with it."""
        await self._call(AUTH.RevokeToken, user=user, id=token_id)

    async def quotas(self) -> list[Quota]:
        """All quotas, by tenant."""
        return list(map(Quota.from_wire, (await self._call(AUTH.ListQuotas)).quotas))

    async def put_quota(self, tenant: str, *, memory_bytes: int) -> None:
        """Give a tenant a quota of at least 1 MiB, or change it."""
        await self._call(AUTH.PutQuota, tenant=tenant, memory_bytes=memory_bytes)

    async def delete_quota(self, tenant: str) -> None:
        """Delete a tenant's quota, if it has one."""
        await self._call(AUTH.DeleteQuota, tenant=tenant)

    async def _change(self, method: Method, node: int, if_revision: int | None) -> None:
        await self._call(method, node_id=_node_id(node), expected_revision=if_revision)

    async def _call(self, method: Method, **fields: Any) -> Any:
        return await self._nodes.call(method, method.request(**fields))


def _node_id(node: int) -> int:
    return integer("node", node, 1, (1 << 64) - 1)


def _listed(what: str, texts: Iterable[str]) -> list[str]:
    if isinstance(texts, str):
        raise WrongTypeError(f"{what} must be a list, not a str")
    return [text(f"each of {what}", one) for one in texts]


def _warn(response: Any) -> None:
    """Pass on what the cluster says of subscriptions whose right was taken away."""
    if response.warning:
        logging.getLogger("lockstep").warning("%s", response.warning)


def _rules(rules: Iterable[str]) -> list[dict[str, str]]:
    parts = [rule.split(maxsplit=2) for rule in _listed("rules", rules)]
    if any(len(words) != 3 for words in parts):
        raise InvalidArgumentError("a rule is SERVICE VERB NAMES, such as 'queue use orders/*'")
    return [{"service": service, "verb": verb, "names": names} for service, verb, names in parts]


def _texts(rules: Iterable[Any]) -> list[str]:
    return [f"{rule.service} {rule.verb} {rule.names}" for rule in rules]
