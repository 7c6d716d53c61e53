"""One trace leads from a producer through the nodes to a consumer."""

import contextlib
import http.client
import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

import grpc
import pytest
from cluster import Cluster, program, until
from collector import Collector, Span

import lockstep
from lockstep.connection.wire import QUEUES
from lockstep.connection.wire import queue as wire
from lockstep.testing import DevNode


@pytest.fixture(autouse=True)
def _built_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LOCKSTEP_NODE_BIN", str(program("lockstep-node")))


def paths(spans: list[Span], roots: list[Span]) -> Counter[str]:
    """The names from each root down to each span below it."""
    found: Counter[str] = Counter()
    for root in roots:
        children = [span for span in spans if (span.trace, span.parent) == (root.trace, root.id)]
        found.update([root.name, *(f"{root.name} > {below}" for below in paths(spans, children).elements())])
    return found


def leaves(found: Counter[str]) -> list[str]:
    return sorted(path for path in found.elements() if not any(other.startswith(f"{path} > ") for other in found))


def test_the_application_the_client_and_the_node_share_a_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    with Collector() as collector:
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.endpoint)
        # A node that stops sends the spans that wait.
        with DevNode() as node:
            command = [sys.executable, Path(__file__).with_name("traced_program.py"), node.client_address]
            ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ran.returncode, ran.stderr) == (0, "")
    own = [Span(*row) for row in json.loads(ran.stdout)]
    found = paths(own + collector.spans, [span for span in own if not span.parent])
    # A producer's first message also opens its numbering, so there may be two commits.
    assert sorted(set(leaves(found))) == [
        "after",
        "asyncio > send events > process jobs > handler",
        "asyncio > send events > store jobs > raft commit",
        "block > send jobs > process jobs > again",
        "block > send jobs > process jobs! > failed!",
        "block > send jobs > store jobs > raft commit",
        "locking > lock acquire > raft commit",
        "locking > lock release > raft commit",
        "worker > send jobs > process jobs > handler > nested",
        "worker > send jobs > store jobs > raft commit",
    ]


def test_each_message_of_a_batch_is_stored_in_its_own_trace(tmp_path: Path) -> None:
    senders: list[Span] = []

    def headers(way: str) -> list[dict[str, str]]:
        """For a batch of three messages, each of which is sent in another trace."""
        senders.extend(Span(way, len(senders) + 1, 7, 0) for _ in range(3))
        return [{"traceparent": f"00-{it.trace:032x}-{it.id:016x}-01"} for it in senders[-3:]]

    def batch(way: str) -> object:
        return QUEUES.Publish.request(queue="jobs", messages=[wire.Message(headers=it) for it in headers(way)])

    def post(address: str, method: str, way: str, **fields: str) -> None:
        body = json.dumps(fields | {"messages": [{"headers": it} for it in headers(way)]})
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as gateway:
            gateway.request("POST", f"/lockstep.queue.v1.{method}", body, {"content-type": "application/json"})
            assert ["stored" in it for it in json.load(gateway.getresponse())["results"]] == [True] * 3

    with Collector() as collector:
        cluster = Cluster(tmp_path, settings={"SHARDS": "1", "OTLP_ENDPOINT": collector.endpoint})
        try:
            with lockstep.connect(*cluster.endpoints) as client:
                client.queue("jobs").create()
                client.topic("events").create()
                client.topic("events").subscribe("jobs")
            # One of them leads, and the others forward.
            for endpoint, address in zip(cluster.endpoints, cluster.http_addresses, strict=True):
                post(address, "QueueService/Publish", "gateway", queue="jobs")
                post(address, "TopicService/Publish", "topic", topic="events")
                with grpc.insecure_channel(endpoint) as channel:
                    channel.unary_unary(QUEUES.Publish.path)(batch("unary").SerializeToString())
                    request = wire.PublishStreamRequest(request_id=1, publish=batch("stream"))
                    assert list(channel.stream_stream(QUEUES.PublishStream.path)(iter([request.SerializeToString()])))
            wanted = {f"{way} > store jobs > raft commit" for way in ("gateway", "topic", "unary", "stream")}
            until(
                "every message has its spans",
                lambda: all(wanted.issuperset(leaves(paths(collector.spans, [it]))) for it in senders),
            )
        finally:
            cluster.stop()
    stored_in = sorted(span.trace for span in collector.spans if span.name == "store jobs")
    assert stored_in == [sender.trace for sender in senders]


def test_a_node_exports_with_tls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    def certs(*arguments: str | Path) -> None:
        subprocess.run([program("lockstepctl"), "certs", *arguments], check=True, capture_output=True)

    pki, strange = tmp_path / "pki", tmp_path / "strange"
    for directory in (pki, strange):
        certs("init", directory, "--nodes", "node-", "--address", "127.0.0.1")
    certs("issue", pki, "--client", "exporter")
    server = [((pki / "nodes/node-1.key").read_bytes(), (pki / "nodes/node-1.crt").read_bytes())]
    credentials = grpc.ssl_server_credentials(server, (pki / "ca.crt").read_bytes(), require_client_auth=True)
    own = {"CLIENT_CERTIFICATE": pki / "exporter/tls.crt", "CLIENT_KEY": pki / "exporter/tls.key"}
    cases = [
        (own | {"CERTIFICATE": pki / "ca.crt"}, strange, ""),
        (own, pki, ""),
        (own, strange, "cannot connect to the collector: invalid peer certificate"),
        ({"CLIENT_KEY": own["CLIENT_KEY"]}, pki, "set both"),
        ({"CERTIFICATE": pki / "missing"}, pki, "missing"),
    ]
    for variables, system, complaint in cases:
        with Collector(credentials) as collector, monkeypatch.context() as patch:
            patch.setenv("SSL_CERT_FILE", str(system / "ca.crt"))
            for name, value in (variables | {"ENDPOINT": collector.endpoint}).items():
                patch.setenv(f"OTEL_EXPORTER_OTLP_{name}", str(value))
            with DevNode() as node:
                node.client.list_queues()
        assert bool(collector.spans) == (not complaint), variables
        assert complaint in capfd.readouterr().err


def test_an_application_without_opentelemetry_does_not_load_it(node: Cluster, name: str) -> None:
    code = f"""
import sys, lockstep
with lockstep.connect({node.endpoints[0]!r}) as client, client.lock({name!r}):
    jobs = client.queue({name!r})
    jobs.create()
    jobs.producer().publish("hello")
    with jobs.consumer() as consumer, consumer.receive() as delivery:
        assert delivery.message.headers == {{}}
assert not [module for module in sys.modules if module.startswith("opentelemetry")]
"""
    subprocess.run([sys.executable, "-c", code], timeout=60, check=True)
