"""What operators do, and tokens that are passed as strings."""

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import InvalidArgumentError, RefusedError
from lockstep.connection.wire import CLUSTER


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """How `ops` connects to a node that asks who calls."""
    pki = tmp_path_factory.mktemp("guarded")
    ctl = Cluster.ctl.__get__(type("NoCluster", (), {"endpoints": ("127.0.0.1:1",)}))
    ctl("certs", "init", str(pki))
    ctl("certs", "issue", str(pki), "--node", "node-1", "--address", "127.0.0.1")
    (pki / "auth").mkdir()
    (pki / "auth/rights").write_text("ops * admin *\n")
    token = ctl("token", "new", "ops", "--add-to", str(pki / "auth/tokens"))
    node = Cluster(tmp_path_factory.mktemp("node"), 1, {"TLS_DIR": str(pki / "node-1"), "AUTH_DIR": str(pki / "auth")})
    yield {"endpoint": node.endpoints[0], "authority": pki / "ca.crt", "token": token}
    node.stop()


def connect(endpoint: str, **options: Any) -> lockstep.Client:
    return lockstep.connect(endpoint, **options)


def connect_as(guarded: dict[str, Any], token: lockstep.Token) -> lockstep.Client:
    """Connect once the node knows the token."""

    def attempt() -> lockstep.Client | None:
        try:
            return connect(**guarded | {"token": token.secret})
        except RefusedError:
            return None

    return until("the token counts", attempt)


def test_users_roles_and_tokens(guarded: dict[str, Any]) -> None:
    with connect(**guarded) as client:
        admin = client.admin()
        admin.put_role("readers", ["cache read *"])
        admin.put_user("shop", roles=["readers"], rules=["queue use my orders/*"])
        expires = datetime(2100, 1, 1, tzinfo=UTC)
        token = admin.add_token("shop", expires=expires)
        assert token.secret not in repr(token)
        assert admin.roles() == {"readers": ["cache read *"]}
        assert lockstep.User("shop", ["readers"], ["queue use my orders/*"], {token.id: expires}, "") in admin.users()
        with connect_as(guarded, token) as shop:
            me = shop.admin().who_am_i()
            assert (me.name, me.proof, sorted(me.rules)) == ("shop", "token", ["cache read *", "queue use my orders/*"])
        admin.revoke_token("shop", token.id)
        assert [user.tokens for user in admin.users() if user.name == "shop"] == [{}]
        admin.delete_user("shop", force=True)
        admin.delete_role("readers")
        assert admin.roles() == {}
        for rules in ("cache read *", ["cache read"]):
            with pytest.raises(InvalidArgumentError):
                admin.put_role("readers", rules)


def test_subscriptions_that_lose_a_right_are_named(guarded: dict[str, Any], caplog: pytest.LogCaptureFixture) -> None:
    with connect(**guarded) as ops:
        ops.queue("payments").create()
        ops.topic("team-out").create()
        ops.admin().put_user("team", rules=["queue use team-*", "queue use payments"])
        with connect_as(guarded, ops.admin().add_token("team")) as team:
            team.topic("team-out").subscribe("payments")
        ops.admin().put_user("team", rules=["queue use team-*"])
        assert caplog.text.count("team-out -> payments") == 1
        assert ops.queue("payments").topics() == ["team-out"]


def test_the_right_to_use_a_queue_declares_it_and_changes_nothing(guarded: dict[str, Any]) -> None:
    with connect(**guarded) as ops:
        ops.admin().put_user("app", rules=["queue use app/*"])
        ops.queue("others").create()
        with connect_as(guarded, ops.admin().add_token("app")) as app, ThreadPoolExecutor(8) as pool:
            jobs = app.queue("app/jobs")
            first, *rest = pool.map(lambda nth: jobs.declare(max_deliveries=nth), range(1, 9))
            assert (rest, first.settings["max_deliveries"] in range(1, 9)) == ([first] * 7, True)
            tuned = ops.queue("app/jobs").update(max_deliveries=50, paused=True)
            assert jobs.declare(max_deliveries=3) == tuned
            with pytest.raises(RefusedError, match="INVALID_ARGUMENT"):
                app.queue("app/new").declare(partitions=5_000)
            for refused in (
                app.queue("app/new").create,
                app.queue("elsewhere").declare,
                lambda: app.queue("app/new").declare(dead_letter_queue="others"),
                lambda: jobs.update(max_deliveries=3),
                jobs.delete,
            ):
                with pytest.raises(RefusedError, match="PERMISSION_DENIED"):
                    refused()


def test_the_right_to_use_a_namespace_declares_it_and_changes_nothing(guarded: dict[str, Any]) -> None:
    with connect(**guarded) as ops:
        ops.admin().put_user("app", rules=["cache use app/*"])
        with connect_as(guarded, ops.admin().add_token("app")) as app, ThreadPoolExecutor(8) as pool:
            pages = app.cache("app/pages")
            first, *rest = pool.map(lambda nth: pages.declare(default_ttl=nth), range(1, 9))
            assert (rest, first.settings["default_ttl"] in range(1, 9)) == ([first] * 7, True)
            tuned = ops.cache("app/pages").update(default_ttl=50)
            assert pages.declare(default_ttl=3) == tuned
            with pytest.raises(RefusedError, match="INVALID_ARGUMENT"):
                app.cache("app/new").declare(eviction="lru")
            with socket.create_server(("127.0.0.1", 0)) as redis:
                url = f"redis://127.0.0.1:{redis.getsockname()[1]}"
                for refused in (
                    app.cache("elsewhere").declare,
                    lambda: app.cache("app/new").declare(redis={"url": url}),
                ):
                    with pytest.raises(RefusedError, match="PERMISSION_DENIED"):
                        refused()


def test_a_missing_value_is_loaded_with_the_right_to_its_lock(guarded: dict[str, Any]) -> None:
    with connect(**guarded) as ops:
        ops.admin().put_user("reader", rules=["cache use *", "lock use cache-load/users/*"])
        for namespace in ("users", "orders"):
            ops.cache(namespace).create()
        with connect_as(guarded, ops.admin().add_token("reader")) as reader:
            assert reader.cache("users").get_or_load("key", lambda: "value") == b"value"
            with pytest.raises(RefusedError, match="lock use cache-load/orders/"):
                reader.cache("orders").get_or_load("key", lambda: "value")


def test_a_token_that_cannot_be_sent_is_refused_without_being_shown(guarded: dict[str, Any]) -> None:
    for options in (
        {"token": ""},
        {"token": "secret\nline"},
        {"token": b"secret"},
        {"token": "secret", "token_file": "f"},
    ):
        with pytest.raises(InvalidArgumentError, match="token") as refused:
            connect(**guarded | options)
        assert "secret" not in str(refused.value)


def test_the_problems_of_a_node_are_kept_even_if_their_kind_is_new() -> None:
    problems = [{"kind": 6, "message": "check the network", "peers": [3]}, {"kind": 99, "message": "too hot"}]
    answer = CLUSTER.GetStatus.response(nodes=[{"health": {"problems": problems}}])
    assert lockstep.NodeStatus.from_wire(answer.nodes[0]).problems == (
        lockstep.HealthProblem("peer_unreachable", "check the network", (3,), ()),
        lockstep.HealthProblem("unknown", "too hot", (), ()),
    )


def test_nodes_are_shown_and_changes_reach_them(cluster: Cluster) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        admin = client.admin()
        status = admin.status()
        assert sorted(node.client_address for node in status.nodes) == sorted(cluster.endpoints)
        assert {node.lifecycle for node in status.nodes} == {"active"}
        assert max(node.memory_bytes for node in status.nodes) > 0
        assert {len(shard.voters) for shard in status.shards} == {3}
        assert status.lock_shards == 8
        assert admin.finalize_upgrade() == status.cluster_version
        node = status.nodes[0].id
        admin.activate_node(node)
        assert set(admin.transfer_leaders(node, shard=1)) <= {1}
        for change, reason in ((admin.drain_node, "TOO_FEW_NODES"), (admin.remove_node, "NODE_ACTIVE")):
            with pytest.raises(RefusedError, match=reason):
                change(node)
        with pytest.raises(RefusedError, match="OTHER_REVISION"):
            admin.replace_node(node, if_revision=status.revision + 1_000)
