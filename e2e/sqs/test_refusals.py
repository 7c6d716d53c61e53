"""Bad requests, TLS, rights, limits and the audit log."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from cluster import Cluster, program, until
from deployment import Deployment, access_key_id

import sdk


def post(cluster: Deployment, action: str | None, body: bytes, **headers: str) -> tuple[int, str]:
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    return sdk.request(cluster, body, headers | ({"X-Amz-Target": f"AmazonSQS.{action}"} if action else {}))


@pytest.mark.parametrize(
    ("action", "body", "error", "words"),
    [
        ("SendMessage", b"[" * 10_000, "SerializationException", "8 levels"),
        ("UntagQueue", b'{"TagKeys":[' + b'"",' * 5_000 + b'""]}', "SerializationException", "2048 values"),
        ("SendMessage", b'{"MessageBody":"\xff"}', "SerializationException", "cannot be read"),
        ("PurgeQueue", b"{}", "MissingParameter", "QueueUrl"),
        ("ReceiveMessage", b'{"QueueUrl":"q","Visibility":1}', "InvalidParameterValue", "Visibility is not"),
        ("SendMessageBatch", b'{"Entries":[{"Delay":1}]}', "InvalidParameterValue", "Delay is not"),
        ("SendMessageBatch", b'{"Entries":[{"QueueUrl":"r"}]}', "InvalidParameterValue", "Entries.QueueUrl"),
        ("SendMessageBatch", b'{"DelaySeconds":1}', "InvalidParameterValue", "DelaySeconds is not"),
        ("SendMessage", b'{"MessageAttributes":{"a":{"Colour":1}}}', "InvalidParameterValue", "Colour is not"),
        ("GetQueueUrl", b'{"QueueName":"q","QueueOwnerAWSAccountId":"1"}', "InvalidParameterValue", "QueueOwner"),
        ("Publish", b"{}", "InvalidAction", "Publish"),
        ("AddPermission", b"{}", "UnsupportedOperation", "lockstepctl role"),
        ("StartMessageMoveTask", b"{}", "MissingParameter", "SourceArn"),
        ("CreateQueue", b'{"QueueName":"q","Attributes":{"Policy":"{}"}}', "InvalidAttributeValue", "Policy"),
        ("CreateQueue", b'{"QueueName":"q","Attributes":{"Colour":"red"}}', "InvalidAttributeName", "Colour"),
        ("CreateQueue", b'{"QueueName":"q","tags":{"sqs.DelaySeconds":"1"}}', "InvalidParameterValue", "reserved"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_request_is_refused_by_name(
    cluster: Deployment, action: str, body: bytes, error: str, words: str
) -> None:
    status, text = post(cluster, action, body)
    assert (status, json.loads(text)["__type"]) == (400, f"com.amazonaws.sqs#{error}")
    assert words in json.loads(text)["message"]


def test_some_requests_are_refused_by_their_headers(cluster: Deployment) -> None:
    assert post(cluster, "SendMessage", b"", Content_Length=str(8 << 20))[0] == 413


def test_the_largest_message_fits_however_it_is_escaped(sqs: Any, name: str) -> None:
    sqs.create_queue(QueueName=name)
    body = "é" * (1 << 19)
    sqs.send_message(QueueUrl=name, MessageBody=body)
    assert sqs.receive_message(QueueUrl=name, WaitTimeSeconds=20)["Messages"][0]["Body"] == body
    with pytest.raises(ClientError, match="InvalidMessageContents"):
        sqs.send_message(QueueUrl=name, MessageBody="\0")


def test_a_full_queue_fails_only_the_entries_that_do_not_fit(cluster: Deployment, sqs: Any, name: str) -> None:
    cluster.ctl("queue", "create", name, "--partitions", "1", "--max-length", "1")
    sent = sqs.send_message_batch(QueueUrl=name, Entries=[{"Id": one, "MessageBody": one} for one in "ab"])
    assert [one["Id"] for one in sent["Successful"]] == ["a"]
    assert [(one["Id"], one["Code"], one["SenderFault"]) for one in sent["Failed"]] == [("b", "OverLimit", False)]


@pytest.fixture
def secure(tmp_path: Path) -> Iterator[Cluster]:
    def ctl(*arguments: str) -> str:
        return subprocess.run([program("lockstepctl"), *arguments], check=True, capture_output=True, text=True).stdout

    pki, auth = tmp_path / "pki", tmp_path / "auth"
    ctl("certs", "init", str(pki))
    ctl("certs", "issue", str(pki), "--node", "node-1", "--address", "127.0.0.1")
    ctl("certs", "issue", str(pki), "--client", "ops")
    auth.mkdir()
    (auth / "rights").write_text("ops * admin *\nshop queue use orders*\n")
    (tmp_path / "token").write_text(ctl("token", "new", "shop", "--add-to", str(auth / "tokens")).strip())
    settings = {"TLS_DIR": str(pki / "node-1"), "AUTH_DIR": str(auth), "LIMIT_REQUESTS_PER_SECOND": "10"}
    cluster = Cluster(tmp_path, 1, settings | {"AUDIT_FILE": str(tmp_path / "audit")}, front_ends=True)
    yield cluster
    cluster.stop()


def test_tls_rights_limits_and_audit_are_those_of_grpc(secure: Cluster, tmp_path: Path) -> None:
    def client(**options: Any) -> Any:
        return sdk.client(secure.sqs_addresses[0], scheme="https", verify=str(tmp_path / "pki/ca.crt"), **options)

    token = (tmp_path / "token").read_text()
    ops = client(config=Config(client_cert=(str(tmp_path / "pki/ops/tls.crt"), str(tmp_path / "pki/ops/tls.key"))))
    orders, other = (ops.create_queue(QueueName=name)["QueueUrl"] for name in ("orders", "other"))
    assert orders.startswith("https://")
    keys = {"aws_access_key_id": access_key_id(token), "aws_secret_access_key": token}
    shop = client(**keys)
    shop.send_message(QueueUrl=orders, MessageBody="x")
    received = client(aws_access_key_id=token).receive_message(
        QueueUrl=orders, WaitTimeSeconds=20, AttributeNames=["SenderId"]
    )
    assert received["Messages"][0]["Attributes"] == {"SenderId": "shop"}
    assert shop.list_queues()["QueueUrls"] == [orders]

    for error, call in [
        ("AccessDenied", lambda: shop.send_message(QueueUrl=other, MessageBody="x")),
        ("AccessDenied", lambda: shop.receive_message(QueueUrl="missing")),
        ("AccessDenied", lambda: shop.purge_queue(QueueUrl=orders)),
        ("InvalidClientTokenId", client().list_queues),
        ("InvalidSecurity", sdk.client(secure.sqs_addresses[0], aws_session_token=token).list_queues),
        ("InvalidSecurity", sdk.client(secure.sqs_addresses[0], **keys).list_queues),
        ("SignatureDoesNotMatch", client(**keys | {"aws_secret_access_key": "wrong"}).list_queues),
    ]:
        with pytest.raises(ClientError, match=error):
            call()
    with pytest.raises(ClientError, match="RequestThrottled"):
        for _ in range(5_000):
            shop.list_queues()
    until("changes and refusals are audited", lambda: "Purge" in (tmp_path / "audit").read_text())
    audit = (tmp_path / "audit").read_text()
    assert "DeclareQueue" in audit
    assert "signature we calculated" in audit
    assert token not in audit
    assert keys["aws_access_key_id"] not in audit
