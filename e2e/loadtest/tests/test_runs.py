"""Short runs on real nodes. Goals are wide, so that a slow machine passes."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import Cluster, until

LOCUST = [sys.executable, "-m", "lockstep_load", "--headless", "--only-summary", "-u", "8", "-r", "8", "--pace", "10"]
LOCUST += ["--max-p99", "100000", "--max-failures", "100"]
LIMIT = 180


def test_a_cluster_passes_while_nodes_are_killed_until_ctrl_c(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.touch()
    command = [*LOCUST, "--tags", "kill", "--kill-every", "3", "--logfile", log]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as locust:
        try:
            until("the second kill", lambda: "kill -9 node-2" in log.read_text(), LIMIT)
        finally:
            os.killpg(locust.pid, signal.SIGINT)
        said, _ = locust.communicate(timeout=LIMIT)
    assert locust.returncode == 0, log.read_text() + said
    for operation in (
        "lock.release",
        "queue.ack",
        "cache.get",
        "cache.put",
        "gateway.release",
        "gateway.publish",
        "gateway.get",
    ):
        assert operation in said


@pytest.mark.parametrize("has_workers", [False, True])
def test_messages_that_vanish_are_a_violation(tmp_path: Path, has_workers: bool) -> None:
    cluster = Cluster(tmp_path)
    command = [*LOCUST, "-t", "10", "--host", ",".join(cluster.endpoints), "QueueUser"]
    if has_workers:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = str(free.getsockname()[1])
        command += ["--processes", "2", "--master-bind-host", "127.0.0.1", "--master-bind-port", port]
        command += ["--master-port", port]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as locust:
        try:
            queues = until(
                "a queue", lambda: [word for word in cluster.ctl("queue", "ls").split() if "loadtest/" in word]
            )
            # Behind the checker's back. With room for fewer than two messages a partition, a consumer keeps no credit
            # there, and gets only what the users leave: often nothing.
            cluster.ctl("queue", "consume", queues[0], "--count", "8")
            said, _ = locust.communicate(timeout=LIMIT)
        finally:
            locust.terminate()
            cluster.stop()
    assert (locust.returncode, said.splitlines()[-1]) == (3, "VIOLATED: 1 of violation.queue.lost")
