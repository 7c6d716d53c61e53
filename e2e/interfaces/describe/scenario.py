"""Uses lockstepctl on a real cluster, for the fields of its JSON output and for samples of the nodes' metrics.

Invariant: each step leaves the same fields on every run. Steps are only added, because a release's description has
what the steps of its time printed.
"""

import functools
import json
import os
import select
import shlex
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import Cluster, program, until

from describe.deadlock import provoke

_LIMIT = 30
_TYPES = {str: "string", bool: "boolean", int: "number", float: "number", list: "array", dict: "object"}
# Their keys are data.
_MAPS = {"labels", "headers"}
# The value of an `event` says which other fields there are.
_EVENT = "event"
_NOT_TEXT = b"\xff"


@dataclass(frozen=True)
class Observed:
    """What the scenario saw."""

    output: frozenset[str]
    scrape: str


@functools.cache
def run(source: Path) -> Observed:
    """Run all steps."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        clusters = []
        for name, nodes in [("used", 3), ("restored", 1)]:
            (Path(directory) / name).mkdir()
            front_ends = name == "restored"
            clusters.append(Cluster(Path(directory) / name, nodes, {"SHARDS": "2"}, front_ends=front_ends))
            stack.callback(clusters[-1].stop)
        used, restored = clusters
        facts: set[str] = set()
        shell = _Shell(used, facts)
        until("the placement has settled", lambda: json.loads(used.ctl("status", "-o", "json"))["settled"])
        _locks(shell)
        provoke(source, used.endpoints[0])
        shell.run("deadlocks")
        for steps in [_queues, _topics, _cache, _security]:
            steps(shell)
        scrape = "".join(_scrape(address) for address in used.http_addresses)
        _administration(shell)
        _Shell(restored, facts).run("backup restore", "../used/backup")
        _collections(_Shell(restored, facts), restored.redis_addresses[0])
        return Observed(frozenset(facts), scrape)


def _locks(shell: _Shell) -> None:
    def show(name: str, waiters: int) -> Any:
        def is_ready() -> bool:
            lock = json.loads(shell.cluster.ctl("lock", "show", name, "-o", "json"))
            return bool(lock["holders"]) and lock["waiter_count"] == waiters

        until(f"{name} is held, and {waiters} wait", is_ready)
        return shell.run("lock show", name)

    with ExitStack() as stack:
        for holder in ["lock run job", "semaphore run pool --size 1", "elect run boss --value me"]:
            for waiters in range(2):
                stack.enter_context(shell.start(f"{holder} --ttl 1m -- cat"))
                held = show(holder.split()[2], waiters)["holders"][0]
        shell.run("lock ls")
        shell.cluster.ctl("semaphore", "resize", "pool", "--size", "1")
        shell.cluster.ctl("job", "run", "daily", "--every", "1d", "--once", "--", "true")
        shell.run("lock records")
        shell.run("lock validate", f"boss {held['token']}")
        shell.run("lock validate", f"job {held['token'] + 100}", code=1)
        shell.run("lock run", "job --try -- true", code=73)
        shell.run("lock run", "job --no-such-flag", code=64)
        shell.run("elect show", "boss")
        with shell.follow("elect observe", "boss") as read:
            read()
        shell.run("session ls")
        shell.run("session show", held["session"])
        with shell.follow("watch", "pool") as read:
            read("current")
        with shell.follow("watch", "brief") as read:
            read("current")
            shell.run("lock run", "brief -- true")
            read("released")
        shell.run("session close", held["session"])
    shell.run("barrier wait", "start --parties 1")


def _queues(shell: _Shell) -> None:
    shell.run("queue create", "dead --partitions 1")
    limits = "--max-length 9 --max-message-bytes 1024 --max-bytes 9999999 --max-deliveries 1 --dead-letter-queue dead"
    shell.run("queue create", f"jobs --partitions 1 {limits}")
    shell.run("queue update", "jobs --visibility 1m")
    shell.run("queue publish", "jobs --header a=b", stdin=b"text\n" + _NOT_TEXT)
    shell.run("queue publish", "jobs", stdin=b"too large" * 200, code=1)
    shell.run("queue peek", "jobs")
    shell.run("queue consume", "jobs --count 1 --exec false", code=1)
    until("a message is dead", lambda: json.loads(shell.cluster.ctl("queue", "peek", "dead", "-o", "json"))["messages"])
    shell.run("queue peek", "dead")
    shell.run("queue ls")
    shell.run("queue consumers", "jobs")
    shell.run("queue redrive", "dead")
    shell.run("queue consume", "jobs --count 2")
    for verb in ["describe", "pause", "resume", "purge"]:
        shell.run(f"queue {verb}", "jobs")
    shell.run("queue create", "brief")
    shell.run("queue declare", "brief")
    shell.run("queue rm", "brief")


def _cache(shell: _Shell) -> None:
    limits = "--default-ttl 1h --max-bytes 99999999 --write-policy back-local --write-back-delay 10ms"
    shell.run("cache ns create", f"brief {limits}")
    shell.run("cache ns update", "brief --near-cache false")
    shell.run("cache ns create", "pages")
    shell.run("cache ns declare", "pages")
    shell.run("cache put", "pages text value --ttl 1h")
    shell.run("cache put", "pages bytes", stdin=_NOT_TEXT)
    shell.run("cache get", "pages bytes")
    shell.run("cache get", "pages text")
    shell.run("cache get", "pages nothing", code=73)
    shell.run("cache incr", "pages count")
    shell.run("cache touch", "pages text --ttl 2h")
    shell.run("cache transact", "pages --if-present count incr count 1 get count touch count 1h")
    shell.run("cache scan", "pages")
    shell.run("cache inspect", "pages text")
    with shell.follow("cache watch", "pages count") as read:
        # It does not print when it has begun to watch.
        read("written", meanwhile=lambda: shell.run("cache incr", "pages count"))
        shell.run("cache del", "pages count")
        read("deleted")
    with shell.follow("cache top") as read:
        read()
    shell.run("cache ns ls")
    shell.run("cache ns describe", "pages")
    shell.run("cache ns rm", "brief")


def _topics(shell: _Shell) -> None:
    shell.run("queue create", "billing")
    shell.run("topic create", "events")
    shell.run("topic subscribe", "events billing --filter a=b")
    shell.run("topic publish", "events --header a=b", stdin=b"text\n")
    shell.run("topic describe", "events")
    shell.run("topic ls")
    shell.run("schedule put", "yearly --cron @yearly --topic events --data text --header a=b")
    shell.run("schedule ls")
    for verb in ["describe", "pause", "resume", "rm"]:
        shell.run(f"schedule {verb}", "yearly")
    shell.run("topic unsubscribe", "events billing")
    shell.run("topic rm", "events")
    shell.run("queue rm", "billing")


def _collections(shell: _Shell, redis: str) -> None:
    host, port = redis.split(":")
    with socket.create_connection((host, int(port)), _LIMIT) as connection, connection.makefile("rb") as replies:
        connection.sendall(b'HSET hash "\\xff" "\\xff"\r\nZADD zset 1 a\r\nSET "\\xff" too-large\r\nQUIT\r\n')
        replies.read()
    shell.run("cache ns create", "copy --one-shard --max-value-bytes 8")
    shell.run("cache import", f"redis://{redis}/0 --into copy", code=65)
    shell.run("cache scan", "copy")
    shell.run("cache get", "copy hash")
    shell.run("cache get", "copy zset")


def _security(shell: _Shell) -> None:
    shell.run("role add", "reader --allow 'lock read *'")
    shell.run("role ls")
    shell.run("user add", "app --role reader --allow 'lock use *'")
    token = shell.run("token new", "app --ttl 1h")
    shell.run("user show", "app")
    shell.run("user ls")
    shell.run("token revoke", f"app {token['id']}")
    shell.run("user rm", "app")
    shell.run("role rm", "reader")
    shell.run("whoami")
    shell.run("certs init", "ca")
    shell.run("certs issue", "ca --node node-1 --address 127.0.0.1 --to tls")
    shell.run("certs show", "tls/tls.crt")
    shell.run("encryption keygen", "keys")
    shell.run("encryption status")


def _administration(shell: _Shell) -> None:
    for command in ["version", "status", "node ls", "shard ls"]:
        shell.run(command)
    shell.run("node usage")
    shell.run("shard compare")
    shell.run("upgrade status")
    shell.run("upgrade finalize")
    shell.run("quota set", "shop --memory 64Mi")
    until("the quota is measured", lambda: shell.run("quota ls")["quotas"][0]["used_memory_bytes"] is not None)
    shell.run("quota rm", "shop")
    shell.run("backup save", "backup")
    shell.run("backup verify", "backup")
    shell.run("node activate", "node-1")
    leader = max(shell.run("node ls")["nodes"], key=lambda node: node["shards_led"])
    shell.run("leader transfer", leader["name"])


def _scrape(address: str) -> str:
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=_LIMIT) as answer:
        return answer.read().decode()


class _Shell:
    """Runs lockstepctl, and notes the shape of what it prints."""

    def __init__(self, cluster: Cluster, facts: set[str]) -> None:
        self.cluster = cluster
        self._facts = facts

    @contextmanager
    def start(self, line: str) -> Iterator[subprocess.Popen[bytes]]:
        command = [str(program("lockstepctl")), "-o", "json", *shlex.split(line)]
        environment = {"PATH": os.environ["PATH"], "LOCKSTEP_ENDPOINTS": ",".join(self.cluster.endpoints)}
        pipes: dict[str, Any] = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        with subprocess.Popen(command, cwd=self.cluster.directory, env=environment, bufsize=0, **pipes) as process:
            try:
                yield process
            finally:
                process.terminate()

    def run(self, command: str, arguments: str = "", *, stdin: bytes = b"", code: int = 0) -> Any:
        """Run a command to its end, and return the last document that it printed."""
        with self.start(f"{command} {arguments}") as process:
            printed, errors = process.communicate(stdin, timeout=_LIMIT)
        assert process.returncode == code, (
            f"{command} {arguments}: exit code {process.returncode}, not {code}: {errors}"
        )
        text, document = printed.decode().strip(), None
        while text:
            document, end = json.JSONDecoder().raw_decode(text)
            self._note(command, document)
            text = text[end:].strip()
        return document

    @contextmanager
    def follow(self, command: str, arguments: str = "") -> Iterator[Callable[..., None]]:
        """Start a command that does not end, and yield a function that reads its lines up to the next `event`."""
        with self.start(f"{command} {arguments}") as process:
            lines = process.stdout
            assert lines

            def read(event: str | None = None, meanwhile: Callable[[], object] = lambda: None) -> None:
                def has_come() -> bool:
                    if not select.select([lines], [], [], 0)[0]:
                        meanwhile()
                        return False
                    document = json.loads(lines.readline())
                    self._note(command, document)
                    return bool(document.get(_EVENT) == event)

                until(f"{command} prints {event or 'a line'}", has_come)

            yield read

    def _note(self, command: str, document: Any) -> None:
        if _EVENT in document:
            command += f" ({document[_EVENT]})"
        self._facts.update(_fields(f"{command} ", document))


def _fields(path: str, value: Any) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _fields(f"{path}[]", item)
    elif isinstance(value, dict):
        for key, inner in value.items():
            yield f"{path}.{key}"
            if inner is not None:
                yield f"{path}.{key}: {_TYPES[type(inner)]}"
            if key not in _MAPS:
                yield from _fields(f"{path}.{key}", inner)
