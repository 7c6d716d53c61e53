"""The launcher, on which the tests of all clients and of the console rely."""

import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import Cluster, NodePanicError, until

LAUNCHER = [sys.executable, "-I", "-S", str(Path(__file__).with_name("cluster.py"))]
PANIC = "thread 'main' panicked at node/src/main.rs:1:1:\nout of order\n"


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


def test_a_real_panic_is_found(tmp_path: Path) -> None:
    with pytest.raises(NodePanicError, match=r"node-1\.log: .* panicked at .* a test breaks the storage writer"):
        Cluster(tmp_path, 1, {"SHARDS": "1", "BREAK": "the storage writer"})


def test_a_panic_that_the_cluster_has_outlived_fails_the_stop(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3, {"SHARDS": "1"})
    try:
        cluster.kill(2)
        with cluster.log(2).open("a") as log:
            log.write(PANIC)
        cluster.restart(2)
    finally:
        with pytest.raises(NodePanicError, match=r"node-3\.log: .* out of order$"):
            cluster.stop()
    assert not any(map(is_listening, cluster.endpoints))


def test_no_other_cluster_takes_the_ports_of_a_node_that_is_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Both try the same ports first.
    monkeypatch.setattr("random.sample", lambda blocks, _: blocks)
    (tmp_path / "other").mkdir()
    cluster = Cluster(tmp_path, 1, {"SHARDS": "1"})
    try:
        cluster.kill(0)
        other = Cluster(tmp_path / "other", 1, {"SHARDS": "1"})
        other.stop()
    finally:
        cluster.stop()
    assert other.endpoints != cluster.endpoints


@pytest.mark.parametrize(("log", "code"), [("", 0), (PANIC, 1)], ids=["healthy", "panicked"])
def test_the_program_obeys_and_exits_with_its_verdict(tmp_path: Path, log: str, code: int) -> None:
    (tmp_path / "node-1.log").write_text(log)
    commands = "kill 0\nstart 0\npause 0\nresume 0\nwait_ready\n"
    command = [*LAUNCHER, tmp_path, "1", "SHARDS=1", f"DATA_DIR={tmp_path}/of-{{name}}"]
    ran = subprocess.run(command, input=commands, capture_output=True, text=True, timeout=120, check=False)
    assert (ran.returncode, ran.stdout.splitlines()[1:]) == (code, ["ok"] * 5), ran.stderr
    assert ran.stderr.startswith("a node panicked: ") == bool(log)
    assert (tmp_path / "of-node-1").is_dir()


def test_the_nodes_end_when_the_parent_of_the_program_is_killed(tmp_path: Path) -> None:
    script = """
import subprocess, sys
launcher = subprocess.Popen(sys.argv[1:], stdin=subprocess.PIPE, bufsize=0)
launcher.stdin.write(b"pause 0\\n")
launcher.wait()
"""
    command = [sys.executable, "-c", script, *LAUNCHER, tmp_path, "1", "SHARDS=1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as parent:
        try:
            [address] = json.loads(parent.stdout.readline())["endpoints"]
            assert (parent.stdout.readline(), is_listening(address)) == ("ok\n", True)
        finally:
            parent.kill()
    until("the node has ended", lambda: not is_listening(address))
