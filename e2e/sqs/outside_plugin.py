"""The pytest plugin for moto's and kombu's suites: where they may connect, and which cases are expected to fail.

Invariant: Python's sockets reach only the cluster under test, and no name but its address is resolved.
"""

import os
import socket
import sys
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import botocore.session
import moto.core
import pytest
from kombu.asynchronous.aws import connection

ACCOUNT = "000000000000"
_ENDPOINT = urlsplit(os.environ["AWS_ENDPOINT_URL"])

# The cases import it, to know what URLs and ARNs should contain.
moto.core.DEFAULT_ACCOUNT_ID = ACCOUNT


def _guard(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect" and arguments[0].family != socket.AF_UNIX:
        target = tuple(arguments[1][:2])
    elif event == "socket.getaddrinfo":
        target = tuple(arguments[:2])
    else:
        return
    if target != (_ENDPOINT.hostname, _ENDPOINT.port):
        raise ConnectionRefusedError(f"{target} is not the cluster under test")


sys.addaudithook(_guard)

_create_client = botocore.session.Session.create_client
_ACCESS = {
    "endpoint_url": _ENDPOINT.geturl(),
    "aws_access_key_id": os.environ["AWS_ACCESS_KEY_ID"],
    "aws_secret_access_key": os.environ["AWS_SECRET_ACCESS_KEY"],
    "aws_session_token": None,
}


def _create_client_with_access(*arguments: Any, **options: Any) -> Any:
    return _create_client(*arguments, **options | _ACCESS)


# The cases have `http://` and keys of their own written into them.
botocore.session.Session.create_client = _create_client_with_access
connection.get_cert_path = lambda _: os.environ["AWS_CA_BUNDLE"]


@pytest.fixture
def account_id() -> str:
    """Stand in for moto's fixture, which asks STS."""
    return ACCOUNT


def _expected_failures() -> dict[str, str]:
    reasons, reason = {}, ""
    for line in Path(__file__).with_name("expected_failures.txt").read_text().splitlines():
        if line.startswith(" "):
            reasons[line.strip()] = reason
        elif line and not line.startswith("#"):
            reason = line
    return reasons


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Skip the cases that need other servers, and have those that are listed fail."""
    expected = _expected_failures()
    for item in items:
        if "invalid_connection" in item.fixturenames:
            item.add_marker(pytest.mark.skip("it connects to a fixed port"))
        elif "fanout" in item.name:
            item.add_marker(pytest.mark.skip("it needs SNS"))
        elif reason := expected.get(item.name) or expected.get(item.originalname):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))
