"""Servers that fork their workers."""

import subprocess
import sys

import pytest
from cluster import Cluster

PRELUDE = """
import asyncio, gc, multiprocessing, os, sys
import lockstep
from lockstep import aio

endpoint, name = sys.argv[1:]

def work(_=None):
    with lockstep.connect(endpoint) as client, client.session() as session, session.lock(name):
        try:
            client.cache("missing").get("k")
        except lockstep.RefusedError as error:
            assert error.reason == "NAMESPACE_NOT_FOUND" and not error.is_transient
            return True

def in_child(function):
    if (child := os.fork()) == 0:
        gc.collect()
        # As a server's worker ends: with all finalizers.
        sys.exit(0 if function() else 1)
    return os.waitpid(child, 0)[1] == 0
"""

PROGRAMS = {
    "after close": """
client = lockstep.connect(endpoint)
client.close()
assert in_child(work)
""",
    "beside an open client": """
with lockstep.connect(endpoint) as client, client.session() as session:
    lock, link = session.lock(name + "/parent"), session.inner._core._link
    assert all(in_child(work) for _ in range(3))
    lock.renew()
    assert session.inner._core._link is link, "the children have disturbed the parent's stream"
""",
    "twice": """
client = lockstep.connect(endpoint)
assert in_child(lambda: work() and in_child(work))
""",
    "a pool": """
client = lockstep.connect(endpoint)
with multiprocessing.get_context("fork").Pool(2) as pool:
    assert pool.map(work, range(6)) == [True] * 6
assert client.leader(name) is None
""",
    "asyncio": """
async def lead():
    async with aio.connect(endpoint) as client:
        return await client.leader(name) is None

assert asyncio.run(lead())
assert in_child(lambda: asyncio.run(lead()))
""",
}


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_child_connects(cluster: Cluster, name: str, program: str) -> None:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", PRELUDE + PROGRAMS[program]]
    ran = subprocess.run(
        [*command, cluster.endpoints[0], name], capture_output=True, text=True, timeout=90, check=False
    )
    assert (ran.returncode, ran.stderr) == (0, ""), ran.stderr
