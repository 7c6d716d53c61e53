"""Records this folder's data with the programs of the releases; see README.md."""

import itertools
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc

OLD, NEXT, PROTO, OUT = (Path(argument).resolve() for argument in sys.argv[1:])
NODES = (1, 2, 3)
# Node 2 never makes a snapshot.
SNAPSHOT_ENTRIES = {1: 10, 2: 100_000, 3: 37}
SHARED, EXCLUSIVE, SEMAPHORE, BARRIER = 1, 2, 3, 4
TRY, FOREVER, A_DAY = {"no_wait": {}}, {}, {"timeout_ms": 86_400_000}

sys.path.append(str(PROTO))
pb, rpc = grpc.protos_and_services("lockstep/lock/v1/lock.proto")
cluster_pb, cluster_rpc = grpc.protos_and_services("lockstep/cluster/v1/cluster.proto")
work = Path(tempfile.mkdtemp())
# A waiting call is cancelled when it is dropped.
calls: list[grpc.Future] = []


def free_address() -> str:
    """Returns a loopback address with a free port."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


listen = {(node, port): free_address() for node in NODES for port in ("CLIENT", "PEER", "HTTP")}
channel = grpc.insecure_channel(listen[2, "CLIENT"])
locks, cluster = rpc.LockServiceStub(channel), cluster_rpc.ClusterServiceStub(channel)


def start(programs: Path, node: int) -> subprocess.Popen[bytes]:
    """Starts a node under a peer address that does not depend on its ports."""
    settings = {
        "NAME": f"node-{node}",
        "DATA_DIR": f"node-{node}",
        "PEER_ADVERTISE": f"node-{node}.invalid:7401",
        "INITIAL_NODES": ",".join(f"node-{n}.invalid:7401" for n in NODES),
        "DIAL": ",".join(f"node-{n}.invalid:7401={listen[n, 'PEER']}" for n in NODES),
        "SHARDS": "2",
        "SNAPSHOT_ENTRIES": str(SNAPSHOT_ENTRIES[node]),
        "LOG": "error",
    } | {f"{port}_LISTEN": address for (n, port), address in listen.items() if n == node}
    env = os.environ | {f"LOCKSTEP_{key}": value for key, value in settings.items()}
    return subprocess.Popen([programs / "lockstep-node", "serve"], env=env, cwd=work)


def until(condition: Callable[[], bool]) -> None:
    """Waits for a condition; a failed call counts as not yet."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except grpc.RpcError:
            pass
        time.sleep(0.05)
    raise TimeoutError


def node_2_leads() -> bool:
    """Moves leadership to node 2, and tells whether it has all."""
    shards = cluster.GetStatus(cluster_pb.GetStatusRequest()).shards
    for shard in shards:
        if shard.leader not in (0, 2):
            move = {"node_id": shard.leader, "shard": shard.shard, "to_node_id": 2}
            cluster.TransferLeaders(cluster_pb.TransferLeadersRequest(**move))
    return [shard.leader for shard in shards] == [2, 2, 2]


def show(name: str) -> Any:
    """Returns a lock's holders and waiters."""
    return locks.GetLock(pb.GetLockRequest(name=name)).lock


def in_shard(name: str, shard: int) -> str:
    """Extends a name so that it lies in a shard."""
    return next(n for n in (f"{name}-{i}" for i in itertools.count()) if show(n).shard == shard)


class Session:
    """A session that numbers its requests."""

    def __init__(self, name: str, priority: int = 0) -> None:
        """Opens it."""
        request = pb.OpenSessionRequest(ttl_ms=3_600_000, labels={"name": name}, priority=priority)
        self.id, self.serial = locks.OpenSession(request).session_id, 0

    def send(self, method: str, **operation: Any) -> grpc.Future:
        """Sends a request without waiting for the answer."""
        self.serial += 1
        message = getattr(pb, f"{method}Request")
        request = message(session_id=self.id, serial=self.serial, operation=operation)
        calls.append(getattr(locks, method).future(request))
        return calls[-1]

    def ask(self, name: str, mode: int, wait: Any, spec: Any = None, **rest: Any) -> grpc.Future:
        """Sends a request for one lock."""
        wanted = [{"name": name, "mode": mode} | (spec or {})]
        return self.send("Acquire", **{"locks": wanted, "wait": wait, "owner": "main"} | rest)

    def take(self, name: str, mode: int = EXCLUSIVE, **rest: Any) -> int:
        """Takes a free lock, and returns its token."""
        return int(self.ask(name, mode, TRY, **rest).result().grants[0].token)

    def wait(self, name: str, mode: int = EXCLUSIVE, wait: Any = FOREVER, **rest: Any) -> Any:
        """Queues for a lock."""
        before = show(name).waiter_count
        call = self.ask(name, mode, wait, **rest)
        until(lambda: show(name).waiter_count > before)
        return call


def fill(at: str) -> None:
    """Uses every kind of lock under a prefix."""
    alice, bob, carol = (Session(f"{at}-{name}") for name in ("alice", "bob", "carol"))
    alice.take(f"{at}/election", value=b"alice:1")
    token = show(f"{at}/election").holders[0].token
    alice.send("Proclaim", name=f"{at}/election", token=token, value=b"alice:2").result()
    bob.wait(f"{at}/election", wait=A_DAY, value=b"bob:1", owner="~0")
    for name, mode, method in ("upgraded", SHARED, "Upgrade"), ("downgraded", EXCLUSIVE, "Downgrade"):
        alice.take(f"{at}/{name}", mode)
        alice.send(method, name=f"{at}/{name}", token=alice.take(f"{at}/{name}", mode)).result()
    for _ in range(3):
        alice.take(f"{at}/unnamed", owner="")
    alice.take(f"{at}/exclusive")
    bob.wait(f"{at}/exclusive", owner="other")
    carol.wait(f"{at}/exclusive", SHARED, A_DAY)
    assert carol.ask(f"{at}/exclusive", EXCLUSIVE, {"timeout_ms": 20}, owner="brief").exception()
    alice.take(f"{at}/shared", SHARED)
    bob.take(f"{at}/shared", SHARED)
    bob.send("Upgrade", name=f"{at}/shared", token=bob.take(f"{at}/shared", SHARED))
    until(lambda: show(f"{at}/shared").waiter_count == 1)
    for session in alice, bob:
        session.take(f"{at}/semaphore", SEMAPHORE, spec={"permits": 2, "size": 5})
        session.wait(f"{at}/barrier", BARRIER, spec={"size": 3}, owner="party")
    carol.wait(f"{at}/semaphore", SEMAPHORE, spec={"permits": 3, "size": 5}, owner="permits")
    # Granted in one shard, refused in the other, and undone.
    free, held = in_shard(f"{at}/undone", 1), in_shard(f"{at}/refusing", 2)
    alice.take(held)
    both = [{"name": name, "mode": EXCLUSIVE} for name in (free, held)]
    assert bob.send("Acquire", locks=both, wait=TRY, owner="both").exception()
    deadlock(at)


def deadlock(at: str) -> None:
    """One request closes two cycles, and the order in which they are broken decides the victims."""
    weak, closer, strong, middle = (Session(f"{at}-rank-{rank}", rank) for rank in (1, 2, 3, 4))
    read, written, third = (in_shard(f"{at}/{name}", 1) for name in ("read", "written", "third"))
    closer.take(written)
    middle.take(third)
    strong.take(read, SHARED)
    weak.take(read, SHARED)
    weak.wait(written)
    middle.wait(written)
    strong.wait(third)
    assert closer.ask(read, EXCLUSIVE, FOREVER).exception()
    locks.CloseSession(pb.CloseSessionRequest(session_id=closer.id))
    until(lambda: show(written).holders[0].session_id != closer.id)


def record(nodes: dict[int, subprocess.Popen[bytes]]) -> None:
    """Fills the cluster, saves its answers, and kills nodes 3 and 1 at different points."""
    until(node_2_leads)
    fill("early")
    churn = Session("churn")
    for nth in range(60):
        churn.send("Release", name=f"churn/{nth}", token=churn.take(f"churn/{nth}")).result()
    fill("late")
    nodes[3].kill()
    for shard in 1, 2:
        churn.take(in_shard("last/held", shard))
    save = ["backup", "save", OUT / "plain.backup", "--endpoints", listen[2, "CLIENT"]]
    subprocess.run([OLD / "lockstepctl", *save], check=True)
    for name in "Locks", "Sessions", "Deadlocks":
        answer = getattr(locks, f"List{name}")(getattr(pb, f"List{name}Request")())
        (OUT / f"{name.lower()}.pb").write_bytes(answer.SerializeToString())
    until(node_2_leads)
    journal = next((work / "node-2/journal").glob("*.log"))
    nodes[1].kill()
    nodes[1].wait()
    churn.ask("unacknowledged", EXCLUSIVE, TRY)
    until(lambda: b"unacknowledged" in journal.read_bytes())


def pack(name: str) -> None:
    """Archives the directories."""
    names = [f"node-{node}" for node in NODES]
    subprocess.run(["tar", "-czf", OUT / name, "--owner=0", "--group=0", *names], cwd=work, check=True)


running = {node: start(OLD, node) for node in NODES}
try:
    record(running)
finally:
    for process in running.values():
        process.kill()
        process.wait()
pack("plain.tar.gz")
assert all(start(NEXT, node).wait() == 1 for node in NODES)
pack("damaged.tar.gz")
