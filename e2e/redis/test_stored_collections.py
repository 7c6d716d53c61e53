"""Collections through an upgrade from release 0.2.0, a restart, and a backup with its restore."""

import json
import tarfile
from contextlib import ExitStack
from pathlib import Path

from cluster import Cluster, until

from dataset import contents, fill, fill_streams
from wire import Wire

RELEASE = Path(__file__).parents[1] / "testdata/releases/38f53c1"


class Recorded(Cluster):
    """Nodes that go by the addresses which the release's directories know."""

    def _settings_of(self, at: int) -> dict[str, str]:
        known = [f"node-{number}.invalid:7401" for number in (1, 2, 3)]
        dial = [f"{name}=127.0.0.1:{port}" for name, port in zip(known, self._ports[3:6], strict=True)]
        return {"SHARDS": "4", "PEER_ADVERTISE": known[at], "INITIAL_NODES": ",".join(known), "DIAL": ",".join(dial)}

    def ctl(self, *arguments: str) -> str:
        # For a moment, the nodes still name the client addresses that they had then.
        return super().ctl("--only-endpoints", *arguments)


def connect(cluster: Cluster) -> Wire:
    def serving() -> Wire | None:
        wire = Wire(cluster.redis_addresses[0])
        return wire if wire("HEXISTS", "early:user", "name") == 1 else None

    return until("the database is served", serving)


def test_old_hashes_and_new_collections_survive(tmp_path: Path) -> None:
    with tarfile.open(RELEASE / "plain.tar.gz") as archive:
        archive.extractall(tmp_path)
    with ExitStack() as stack:
        cluster = Recorded(tmp_path, front_ends=True)
        stack.callback(cluster.stop)
        wire = connect(cluster)
        # How much is left of their TTLs depends on the date.
        wire("DEL", "early:timed", "late:timed")
        assert wire.pipeline([("HINCRBY", "late:user", "visits", 1), ("EXPIRE", "early:large", 7_200)]) == [43, 1]
        assert json.loads(cluster.ctl("-o", "json", "cache", "get", "redis-0", "early:large"))["length"] == 1_000
        assert wire("SADD", "set", "") == 1

        # One old hash grows beyond its old limit, one is renamed, and the others stay as they were stored.
        assert wire("HSET", "early:large", "page", b"x" * 100_000) == 1
        assert wire("RENAME", "late:large", "moved") == "+OK"
        fill(wire, 2_000)
        assert wire("XADD", "first", "1-1", "f", 1) == b"1-1"
        fill_streams(wire, 20_000)
        assert wire("RPUSH", "wide", *(bytes([it]) * 100_000 for it in range(50))) == 50
        expected = contents(wire)
        fields = sorted((b"field-%d" % it, b"%d" % it) for it in range(1, 1_001))
        assert expected[b"moved"] == ("+hash", fields, 0)
        assert expected[b"early:large"] == ("+hash", [*fields, (b"page", b"x" * 100_000)], 2)

        for step in (cluster.kill, cluster.start):
            for at in range(3):
                step(at)
        cluster.wait_ready()
        assert contents(connect(cluster)) == expected

        cluster.ctl("backup", "save", str(tmp_path / "backup"))
        assert json.loads(cluster.ctl("-o", "json", "backup", "verify", str(tmp_path / "backup")))["format"] == 5
        cluster.stop()
        (tmp_path / "restored").mkdir()
        restored = Cluster(tmp_path / "restored", 1, {"SHARDS": "1"}, front_ends=True)
        stack.callback(restored.stop)
        restored.ctl("backup", "restore", str(tmp_path / "backup"))
        assert contents(connect(restored)) == expected
