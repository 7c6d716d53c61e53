"""The guard against DNS rebinding, and `allowed_hosts`. Names are only sent in the `Host` header, never resolved."""

import contextlib
import http.client
import subprocess
from pathlib import Path

import pytest
from cluster import Cluster, program
from deployment import Deployment

import sdk

HEADERS = {"X-Amz-Target": "AmazonSQS.ListQueues", "Content-Type": "application/json"}


def answers(node: Cluster, host: str) -> list[tuple[int, bool]]:
    """Return the status of the SQS port, the gateway and the console, and whether each names the setting."""
    found = []
    for address, method, path, body in [
        (node.sqs_addresses[0], "POST", "/", b"{}"),
        (node.http_addresses[0], "POST", "/lockstep.queue.v1.QueueService/ListQueues", b"{}"),
        (node.http_addresses[0], "GET", "/", None),
    ]:
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            connection.request(method, path, body, HEADERS | {"Host": host})
            response = connection.getresponse()
            found.append((response.status, b"allowed_hosts" in response.read()))
    return found


@pytest.mark.parametrize(
    "host", ["demo.default:9324", "DEMO.default.", "a.b.corp.internal", "demo.default.svc.cluster.local.:9324"]
)
def test_an_allowed_host_is_served(plain: Cluster, host: str) -> None:
    assert answers(plain, host) == [(200, False)] * 3


@pytest.mark.parametrize(
    "host", ["stranger.example", "a.demo.default", "demo.default.example", "corp.internal", "othercorp.internal"]
)
def test_the_refusal_of_another_host_names_the_setting(plain: Cluster, host: str) -> None:
    assert answers(plain, host) == [(403, True)] * 3


def test_with_authentication_any_host_is_served(cluster: Deployment) -> None:
    assert sdk.request(cluster, b"{}", HEADERS | {"Host": "stranger.example"})[0] == 200


@pytest.mark.parametrize("entry", ["*", "*.", "*corp.internal", "demo.default:9324", "http://demo.default"])
def test_a_node_does_not_start_with_a_bad_entry(entry: str, tmp_path: Path) -> None:
    command = [program("lockstep-node"), "serve", "--data-dir", tmp_path, "--allowed-hosts", entry]
    ended = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert ended.returncode != 0
    assert f'has "{entry}"; write names without scheme and port' in ended.stderr
