"""A client signs with its token, and sends no secret. botocore makes every signature."""

import contextlib
import datetime
import hashlib
import http.client
import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

import pytest
from botocore.auth import SigV4Auth, SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from cluster import Cluster, program, until
from deployment import Deployment, User, access_key_id

import sdk

LIST = {"X-Amz-Target": "AmazonSQS.ListQueues", "Content-Type": "application/x-amz-json-1.0"}
TEXT = "a b+c%41&=~/é"
# Seconds.
MINUTE = 60


def signed(user: User, request: AWSRequest, age: int = 0, service: str = "sqs", expires: int | None = None) -> Any:
    """Sign a request as if `age` seconds ago. With `expires`, the signature goes into the URL."""
    scope = Credentials(access_key_id(user.token), user.token), service, "eu-west-1"
    then = datetime.datetime.now(datetime.UTC) - datetime.timedelta(seconds=age)
    with mock.patch("botocore.auth.get_current_datetime", return_value=then):
        (SigV4Auth(*scope) if expires is None else SigV4QueryAuth(*scope, expires)).add_auth(request)
    return request.prepare()


def listing(cluster: Deployment, headers: Mapping[str, str] = LIST) -> AWSRequest:
    return AWSRequest("POST", f"https://{cluster.sqs_address}/", headers, b"{}")


def send(cluster: Deployment, request: Any, headers: Mapping[str, str] | None = None) -> tuple[int, str]:
    """Send it to the cluster, whichever host it is signed for. `headers` are added after the signature."""
    url = urlsplit(request.url)
    target = f"{url.path}?{url.query}" if url.query else url.path
    with contextlib.closing(http.client.HTTPSConnection(cluster.sqs_address, timeout=60, context=cluster.tls)) as https:
        https.request(request.method, target, request.body, {**request.headers, **(headers or {})})
        response = https.getresponse()
        return response.status, response.read().decode()


def outcome(cluster: Deployment, request: Any, headers: Mapping[str, str] | None = None) -> str:
    """Return `OK`, or the name of an error in JSON."""
    status, text = send(cluster, request, headers)
    return "OK" if status == http.client.OK else json.loads(text)["__type"].removeprefix("com.amazonaws.sqs#")


def code(sqs: Any) -> str:
    try:
        sqs.list_queues()
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "OK"


def with_token(cluster: Deployment, token: str, node: int | None = None) -> Any:
    return sdk.connect(cluster, node=node, aws_access_key_id=access_key_id(token), aws_secret_access_key=token)


def test_no_secret_travels(cluster: Deployment, name: str) -> None:
    user = cluster.user(name, f"queue use {name}")
    sqs, sent = sdk.connect(cluster, user), []
    sqs.meta.events.register("before-send", lambda request, **_: sent.append(f"{request.headers} {request.body}"))
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    sqs.send_message(QueueUrl=url, MessageBody=TEXT)
    [message] = sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20, AttributeNames=["SenderId"])["Messages"]
    assert (message["Body"], message["Attributes"]) == (TEXT, {"SenderId": name})
    assert [user.token[-64:] in request.lower() for request in sent] == [False] * 3
    key = access_key_id(user.token)
    assert code(sdk.connect(cluster, aws_session_token=key)) == "InvalidClientTokenId"
    assert code(sdk.connect(cluster, user, aws_secret_access_key=key)) == "SignatureDoesNotMatch"


def test_lockstepctl_prints_the_access_key_id(cluster: Deployment, name: str, tmp_path: Path) -> None:
    cluster.user(name)
    new = json.loads(cluster.ctl("token", "new", name, "--output=json"))
    (tmp_path / "token").write_text(f"{new['token']}\r\n", encoding="utf-16")
    command = [program("lockstepctl"), "token", "access-key", f"--token-file={tmp_path / 'token'}"]
    printed = subprocess.check_output(command, text=True, timeout=60)
    assert printed == f"{new['access_key_id']}\n" == f"{access_key_id(new['token'])}\n"


def test_a_wrong_secret_is_refused_with_the_remedy(cluster: Deployment, user: User) -> None:
    with pytest.raises(ClientError, match=r"SignatureDoesNotMatch.*must be the token") as refused:
        sdk.connect(cluster, user, aws_secret_access_key=cluster.admin.token).list_queues()
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 403


def test_the_hash_in_a_backup_makes_no_credential(cluster: Deployment, user: User) -> None:
    stored = hashlib.sha256(user.token.encode())
    for secret in (stored.hexdigest(), f"{user.name}.{'0' * 64}"):
        with mock.patch("deployment.hashlib", sha256=lambda _: stored):
            forged = access_key_id(secret)
        assert forged[:24] == access_key_id(user.token)[:24]
        client = sdk.connect(cluster, aws_access_key_id=forged, aws_secret_access_key=secret)
        assert code(client) == "InvalidClientTokenId"


def test_an_altered_request_is_refused(cluster: Deployment, user: User) -> None:
    for part, value in [("body", b"[]"), ("url", "https://host/other"), ("url", "https://host/?a=b")]:
        request = signed(user, listing(cluster))
        assert outcome(cluster, request) == "OK"
        setattr(request, part, value)
        assert outcome(cluster, request) == "SignatureDoesNotMatch", value
    purge = {"X-Amz-Target": "AmazonSQS.PurgeQueue"}
    assert outcome(cluster, signed(user, listing(cluster)), purge) == "SignatureDoesNotMatch"
    assert outcome(cluster, signed(user, listing(cluster, {})), LIST) == "IncompleteSignature"
    assert outcome(cluster, signed(user, listing(cluster), service="s3")) == "SignatureDoesNotMatch"


@pytest.mark.parametrize(
    ("old", "new"),
    [("SHA256", "SHA1"), ("Signature=", "Other="), ("host;", ""), ("host;", "host;host;"), ("SignedHeaders", "Other")],
)
def test_a_malformed_signature_is_incomplete(cluster: Deployment, user: User, old: str, new: str) -> None:
    request = signed(user, listing(cluster))
    header = request.headers["Authorization"].replace(old, new)
    assert outcome(cluster, request, {"Authorization": header}) == "IncompleteSignature"


def test_a_signature_lasts_fifteen_minutes(cluster: Deployment, user: User) -> None:
    for minutes, status, words in [(13, 200, ""), (-13, 200, ""), (17, 403, "expired"), (-17, 403, "not yet current")]:
        answer = send(cluster, signed(user, listing(cluster), minutes * MINUTE))
        assert (answer[0], words in answer[1]) == (status, True), answer


@pytest.mark.parametrize("way", ["form", "url", "presigned"])
def test_the_query_protocol(cluster: Deployment, user: User, sqs: Any, name: str, way: str) -> None:
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    form = {"Version": "2012-11-05", "MessageBody": TEXT, "Action": "SendMessage"}
    headers = {"X-Spaces": "a   b"}
    request = AWSRequest("POST", url, headers, form) if way == "form" else AWSRequest("GET", url, params=form)
    request = signed(user, request, expires=5 * MINUTE if way == "presigned" else None)
    assert send(cluster, request, {"User-Agent": "Mozilla/5.0"})[0] == 200
    assert sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"][0]["Body"] == TEXT
    request.url += "&DelaySeconds=1" if "?" in request.url else "?DelaySeconds=1"
    assert "<Code>SignatureDoesNotMatch</Code>" in send(cluster, request)[1]


def test_a_presigned_url_expires(cluster: Deployment, user: User) -> None:
    for age, expires, status in [(5, 10, 200), (5, 3, 403), (13, 60, 200), (17, 60, 403)]:
        request = AWSRequest("GET", f"https://{cluster.sqs_address}//a%20b/./?Action=ListQueues")
        assert send(cluster, signed(user, request, age * MINUTE, expires=expires * MINUTE))[0] == status


def test_a_proxy_that_changes_the_host_must_forward_it(cluster: Deployment, user: User) -> None:
    request = signed(user, AWSRequest("POST", "https://queues.example:8443/", LIST, b"{}"))
    assert outcome(cluster, request, {"Host": "queues.example:8443"}) == "OK"
    assert outcome(cluster, request, {"X-Forwarded-Host": "queues.example:8443, inner"}) == "OK"
    status, text = send(cluster, request)
    assert (status, "X-Forwarded-Host" in text) == (403, True)


def test_the_credential_ends_with_its_token(cluster: Deployment, name: str) -> None:
    def codes(token: str) -> set[str]:
        return {code(with_token(cluster, token, node)) for node in range(3)}

    first = cluster.user(name).token
    second = cluster.ctl("token", "new", name).strip()
    until("the new token is known", lambda: codes(second) == {"OK"})
    cluster.ctl("token", "revoke", name, hashlib.sha256(first.encode()).hexdigest()[:16])
    assert (codes(first), codes(second)) == ({"InvalidClientTokenId"}, {"OK"})
    brief = cluster.ctl("token", "new", name, "--ttl=1s").strip()

    def refusal() -> str:
        try:
            return str(with_token(cluster, brief).list_queues())
        except ClientError as error:
            return str(error)

    until("the token expires", lambda: "the token has expired" in refusal())
    cluster.ctl("user", "rm", name)
    assert codes(second) == {"InvalidClientTokenId"}


def test_the_credential_survives_a_restore(tmp_path: Path) -> None:
    for directory in ("old", "new"):
        (tmp_path / directory).mkdir()
    with contextlib.ExitStack() as running:
        running.callback((old := Deployment(tmp_path / "old", nodes=1)).stop)
        user = old.user("shop")
        old.ctl("backup", "save", str(tmp_path / "backup"))
        running.callback((new := Deployment(tmp_path / "new", nodes=1)).stop)
        assert code(sdk.connect(new, user)) == "InvalidClientTokenId"
        new.ctl("backup", "restore", str(tmp_path / "backup"))
        until("the user is back", lambda: code(sdk.connect(new, user)) == "OK")


def test_a_token_that_travels_is_still_taken(cluster: Deployment, user: User) -> None:
    for options in [
        {"aws_access_key_id": user.name, "aws_session_token": user.token},
        {"aws_access_key_id": access_key_id(user.token), "aws_session_token": user.token},
        {"aws_access_key_id": user.token},
    ]:
        assert code(sdk.connect(cluster, aws_secret_access_key="unused", **options)) == "OK"


def test_a_node_without_users_checks_nothing(plain: Cluster, user: User) -> None:
    assert code(sdk.client(plain.sqs_addresses[0], aws_access_key_id=access_key_id(user.token))) == "OK"
