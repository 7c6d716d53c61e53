"""Points AWS's SDKs at a cluster.

Invariant: they get a loopback endpoint and keys, and never look for the developer's credentials or a metadata service.
"""

import contextlib
import http.client
import json
import os
import urllib.request
from collections.abc import Mapping
from typing import Any

import boto3
from botocore.config import Config
from deployment import Deployment, User


def environment(user: User) -> dict[str, str]:
    """Return this process's environment, with all that concerns AWS replaced."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "MOTO_"))}
    return kept | {
        **{name: value for name, value in user.environment.items() if name.startswith(("AWS_", "NODE_"))},
        # So that a call of another service does not go to Amazon.
        "AWS_ENDPOINT_URL": user.environment["AWS_ENDPOINT_URL_SQS"],
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "NO_PROXY": "127.0.0.1",
        "no_proxy": "127.0.0.1",
    }


def client(address: str, *, scheme: str = "http", config: Config | None = None, **options: Any) -> Any:
    """Return a client that does not retry, unless `config` says so."""
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    options = {"aws_access_key_id": "dummy", "aws_secret_access_key": "dummy", "region_name": "us-east-1"} | options
    base = Config(retries={"total_max_attempts": 1}, proxies={})
    return boto3.client("sqs", endpoint_url=f"{scheme}://{address}", config=base.merge(config or Config()), **options)


def connect(cluster: Deployment, user: User | None = None, node: int | None = None, **options: Any) -> Any:
    """Return a client of one node, or else of the common address. The default user is the administrator."""
    address = cluster.sqs_address if node is None else cluster.sqs_addresses[node]
    user = user or cluster.admin
    keys = {"aws_access_key_id": user.environment["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": user.token}
    return client(address, scheme="https", verify=str(cluster.ca), **keys | options)


def counts(sqs: Any, queue: str) -> list[int]:
    """Return how many messages wait, are in flight, and are delayed."""
    found = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    return [int(found[f"ApproximateNumberOfMessages{state}"]) for state in ("", "NotVisible", "Delayed")]


def request(
    cluster: Deployment, body: bytes, headers: Mapping[str, str], method: str = "POST", path: str = "/"
) -> tuple[int, str]:
    """Send a request without an SDK, as the administrator. Return the status and the body."""
    with contextlib.closing(http.client.HTTPSConnection(cluster.sqs_address, timeout=60, context=cluster.tls)) as https:
        https.request(method, path, body, {"X-Amz-Security-Token": cluster.admin.token, **headers})
        response = https.getresponse()
        return response.status, response.read().decode()


def native(cluster: Deployment, method: str, **fields: Any) -> Any:
    """Call Lockstep's own queue service on the first node, as the administrator."""
    return json.loads(_http(cluster, 0, f"/lockstep.queue.v1.QueueService/{method}", json.dumps(fields).encode()))


def metrics(cluster: Deployment) -> str:
    """Return the metrics of all nodes."""
    return "".join(_http(cluster, node, "/metrics") for node in range(len(cluster.http_addresses)))


def _http(cluster: Deployment, node: int, path: str, body: bytes | None = None) -> str:
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {cluster.admin.token}"}
    call = urllib.request.Request(f"https://{cluster.http_addresses[node]}{path}", body, headers)
    with urllib.request.urlopen(call, context=cluster.tls) as response:
        return response.read().decode()
