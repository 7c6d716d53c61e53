"""The blocking client after a monkey patch."""

import pytest
from cluster import Cluster
from programs import run

PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "gevent-late": "import lockstep; from gevent import monkey; monkey.patch_all(ssl=False)",
    "eventlet": "import warnings; warnings.simplefilter('ignore'); import eventlet; eventlet.monkey_patch()",
}
APPLICATION = """
import asyncio, os, signal, sys, threading, lockstep
name = sys.argv[1]

def count():
    with lockstep.connect() as client, client.session() as session:
        client.cache(name).create()
        for _ in range(3):
            with session.lock(name):
                entry = client.cache(name).get("count")
                client.cache(name).put("count", str(int(entry.value) + 1 if entry else 1))

threads = [threading.Thread(target=count) for _ in range(4)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
client = lockstep.connect()
print(asyncio._get_running_loop(), asyncio.run(asyncio.sleep(0.01, "own loop")), flush=True)
with client.session() as session, session.lock(name + "/parent"):
    if (child := os.fork()) == 0:
        count()
        os._exit(0)
    os.waitpid(child, 0)
print(client.cache(name).get("count").value)
queue = client.queue(name)
queue.declare()
queue.producer().publish("stop")
queue.work(lambda _: os.kill(os.getpid(), signal.SIGTERM))
print(queue.describe().totals.acknowledged)
client.queue(name + "/misspelt").producer().send("flushed at exit")
"""


@pytest.mark.parametrize("patch", PATCHES)
def test_locks_forks_and_workers(cluster: Cluster, name: str, patch: str) -> None:
    output, log = run(cluster, PATCHES[patch] + APPLICATION, name)
    assert output.splitlines() == ["None own loop", "b'15'", "1"]
    assert "QUEUE_NOT_FOUND" in log
    assert "Traceback" not in log


@pytest.mark.parametrize(
    ("patch", "remedy"),
    [("monkey.patch_thread()", "patch both"), ("lockstep.connect().close(); monkey.patch_all()", "patch first")],
)
def test_half_a_patch_or_a_late_one_is_refused(cluster: Cluster, patch: str, remedy: str) -> None:
    source = f"""
import lockstep
from gevent import monkey
{patch}
try:
    lockstep.connect()
except lockstep.LockstepError as error:
    print(error)
"""
    assert remedy in run(cluster, source)[0]
