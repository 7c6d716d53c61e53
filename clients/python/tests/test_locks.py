"""Locks, and what is made of them, while nodes come and go."""

import asyncio
import signal

import pytest
from cluster import NODES, Cluster, until

from lockstep import DeadlockError, LockTimeoutError, RefusedError, SessionLostError, aio
from lockstep.connection.wire import CLUSTER, LOCKS, lock
from lockstep.connection.wire import cluster as cluster_messages


async def leader_of(client: aio.Client, cluster: Cluster, name: str) -> int:
    """The node that leads the shard of a lock that is held."""
    found = await client._nodes.call(LOCKS.GetLock, lock.GetLockRequest(name=name))
    status = await client._nodes.call(CLUSTER.GetStatus, cluster_messages.GetStatusRequest())
    leader = next(shard.leader for shard in status.shards if shard.shard == found.lock.shard)
    address = next(node.client_address for node in status.nodes if node.node_id == leader)
    return cluster.endpoints.index(address)


async def test_an_exclusive_lock_has_one_holder_and_growing_tokens(client: aio.Client, name: str) -> None:
    async with client.session() as one, client.session() as other:
        async with one.lock(name) as first:
            with pytest.raises(LockTimeoutError, match="LOCK_UNAVAILABLE"):
                await other.lock(name, timeout=0)
            with pytest.raises(LockTimeoutError, match="WAIT_TIMEOUT"):
                await other.lock(name, timeout=0.05)
            assert await client.validate(name, first.token)
        assert not first.is_held
        async with other.lock(name, timeout=0) as second:
            assert second.token > first.token
            assert not await client.validate(name, first.token)


async def test_readers_share_a_lock(client: aio.Client, name: str) -> None:
    async with client.session() as one, client.session() as other, one.lock(name, shared=True):
        async with other.lock(name, shared=True, timeout=0):
            pass
        with pytest.raises(LockTimeoutError):
            await other.lock(name, timeout=0)


async def test_several_locks_are_taken_all_or_nothing(client: aio.Client, name: str) -> None:
    names = [f"{name}/{at}" for at in range(8)]
    async with client.session() as one, client.session() as other:
        async with one.lock(names[5]):
            with pytest.raises(LockTimeoutError):
                await other.lock(*names, timeout=0)
            async with one.lock(*names[:5], *names[6:], timeout=0) as rest:
                assert sorted(rest.tokens) == sorted({*names} - {names[5]})
        async with other.lock(*names, timeout=0):
            pass


async def test_a_cancelled_wait_leaves_nothing_held(client: aio.Client, name: str) -> None:
    async with client.session() as one, client.session() as other:
        async with one.lock(name):
            waits = [asyncio.ensure_future(_hold(other, name)) for _ in range(20)]
            await asyncio.sleep(0)
            for wait in waits:
                wait.cancel()
            await asyncio.wait(waits)
        async with one.lock(name, timeout=5):
            pass


async def test_a_deadlock_is_broken(client: aio.Client, name: str) -> None:
    async with client.session(priority=1) as one, client.session() as other:
        async with one.lock(f"{name}/a", owner="one"), other.lock(f"{name}/b", owner="other"):
            wait = asyncio.ensure_future(_hold(one, f"{name}/b", "one"))
            with pytest.raises(DeadlockError):
                await other.lock(f"{name}/a", owner="other", timeout=20)
        await wait
        newest = (await client.deadlocks())[0]
        assert (newest.victim_session, newest.name) == (other.id, f"{name}/a")


async def _hold(session: aio.Session, name: str, owner: str = "") -> None:
    async with session.lock(name, owner=owner, timeout=20):
        pass


async def test_a_semaphore_has_so_many_permits(client: aio.Client, name: str) -> None:
    async with client.session() as one, client.session() as other, one.semaphore(name, 3, permits=2):
        async with other.semaphore(name, 3):
            pass
        with pytest.raises(LockTimeoutError):
            await other.semaphore(name, 3, permits=2, timeout=0)


async def test_a_barrier_lets_its_parties_through_together(client: aio.Client, name: str) -> None:
    async with client.session() as session:
        passed = await asyncio.gather(*(session.barrier(name, 3) for _ in range(3)))
        assert len(set(passed)) == 1


async def test_the_leader_publishes_its_value(client: aio.Client, name: str) -> None:
    async with client.session() as session:
        assert await client.leader(name) is None
        async with session.lead(name, "10.0.0.7:80") as leadership:
            assert await client.leader(name) == aio.Leader(leadership.token, b"10.0.0.7:80")
            await leadership.proclaim("10.0.0.7:8080")
            found = await client.leader(name)
            assert found is not None
            assert found.value == b"10.0.0.7:8080"


async def test_a_lock_outlives_the_node_that_leads_it(cluster: Cluster, client: aio.Client, name: str) -> None:
    async with client.session() as one, client.session() as other:
        async with one.lock(name) as held:
            killed = await leader_of(client, cluster, name)
            waiting = asyncio.ensure_future(_token(other, name))
            cluster.kill(killed)
            with pytest.raises(LockTimeoutError):
                await other.lock(name, timeout=0)
            assert held.is_held
            assert await client.validate(name, held.token)
            assert not waiting.done()
        assert await waiting > held.token
    await asyncio.to_thread(cluster.restart, killed)


async def _token(session: aio.Session, name: str) -> int:
    async with session.lock(name, timeout=30) as held:
        return held.token


async def test_a_block_ends_when_its_lock_is_lost(cluster: Cluster, client: aio.Client, name: str) -> None:
    async with client.session() as session:
        with pytest.raises(SessionLostError, match="SESSION_CLOSED"):
            async with session.lock(name):
                await asyncio.to_thread(cluster.ctl, "session", "close", session.id)
                await asyncio.sleep(60)


async def test_the_client_gives_a_lock_up_before_the_cluster_can(
    cluster: Cluster, client: aio.Client, name: str
) -> None:
    ttl = 2.0
    session = await client.session(ttl=ttl)
    held = await session.lock(name)
    for at in range(NODES):
        cluster.signal(at, signal.SIGSTOP)
    try:
        # The last keep-alive that counts was sent before the nodes stopped.
        await held.wait_lost(timeout=ttl)
        assert not held.is_held
        assert await held.wait_lost(timeout=10)
    finally:
        for at in range(NODES):
            cluster.signal(at, signal.SIGCONT)
    cluster.wait_ready()


async def test_holders_never_overlap_while_nodes_die(cluster: Cluster, client: aio.Client, name: str) -> None:
    holders = 0
    tokens = []

    async def work() -> None:
        nonlocal holders
        async with client.session() as session:
            while not broken.done():
                async with session.lock(name) as held:
                    assert holders == 0
                    holders += 1
                    tokens.append(held.token)
                    await asyncio.sleep(0)
                    holders -= 1

    def break_nodes() -> None:
        for at in range(NODES):
            cluster.kill(at)
            before = len(tokens)
            until("the lock goes on", lambda before=before: len(tokens) > before)
            cluster.restart(at)

    broken = asyncio.ensure_future(asyncio.to_thread(break_nodes))
    async with asyncio.timeout(120):
        await asyncio.gather(*(work() for _ in range(8)))
    assert tokens == sorted(set(tokens))


async def test_one_endpoint_is_enough(cluster: Cluster, name: str) -> None:
    async with aio.connect(cluster.endpoints[0]) as client, client.session() as session:
        await asyncio.to_thread(cluster.kill, 0)
        async with session.lock(name, timeout=20):
            assert await client.leader(f"{name}/web") is None
    await asyncio.to_thread(cluster.restart, 0)


async def test_locks_that_were_taken_together_go_their_own_ways(client: aio.Client, name: str) -> None:
    async with client.session(labels={"test": name}) as session:
        read, written = (await session.lock(f"{name}/r", f"{name}/w", shared={f"{name}/r"})).split()
        assert (read.is_shared, written.is_shared) == (True, False)
        await written.release()
        await read.upgrade()
        info, locks = await client.get_session(session.id)
        assert [(one.name, one.holders[0].mode, one.holders[0].token) for one in locks] == [
            (read.name, "exclusive", read.token)
        ]
        assert await client.list_locks(name) == aio.Page(locks, "")
        assert info.labels["test"] == name
        assert info in (await client.list_sessions()).items


async def test_a_grant_that_meets_a_cancellation_is_given_back(client: aio.Client, name: str) -> None:
    async with client.session() as one, client.session() as other:
        conclude = one._core._conclude

        def cancel_first(*answer: object) -> None:
            waiting.cancel()
            conclude(*answer)

        one._core._conclude = cancel_first
        waiting = asyncio.ensure_future(_hold(one, name))
        await asyncio.wait([waiting])
        await other.lock(name, timeout=5)


@pytest.mark.parametrize("size", [5_000, 1_100_000])
async def test_an_oversized_request_is_refused_and_costs_no_other_lock(
    client: aio.Client, name: str, size: int
) -> None:
    long = "x" * size
    async with (
        client.session() as session,
        client.lock(name) as of_client,
        session.lead(f"{name}/election") as of_session,
    ):
        for request in (
            lambda: client.lock(long, timeout=1),
            lambda: session.lock(long, timeout=1),
            lambda: session.lock(f"{name}/other", owner=long, timeout=1),
            lambda: session.lead(f"{name}/other", long, timeout=1),
            lambda: of_session.proclaim(long),
        ):
            with pytest.raises(RefusedError, match="INVALID_ARGUMENT"):
                await request()
        assert of_client.is_held
        assert of_session.is_held
