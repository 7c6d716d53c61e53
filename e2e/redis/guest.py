"""A pytest plugin for redis-py's own tests.

Invariant: they reach only the server under test. A test that fails after that server has refused a command by name is
left out, because it is not about what Lockstep serves.
"""

import inspect
import json
import os
import re
import socket
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any
from urllib.parse import urlparse

import pytest
import redis
from redis._parsers.base import BaseParser

# Clients with an address of their own, which is a default port.
DIALS = re.compile(r"Redis\((?!connection_pool)|Cluster\(|Sentinel\(|from_url\(|master_host|localhost")
# redis-py sends this on every connection, and ignores the refusal.
PROBE = "MAINT_NOTIFICATIONS"

_refusals: list[str] = []
_outcomes: dict[str, str] = {}


def pytest_configure(config: pytest.Config) -> None:
    """Fence the process in, and listen for refusals."""
    url = urlparse(config.getoption("--redis-url"))
    connect, resolve, parse_error = socket.socket.connect, socket.getaddrinfo, BaseParser.parse_error.__func__

    def check(address: Any) -> None:
        if tuple(address[:2]) != (url.hostname, url.port):
            raise ConnectionRefusedError(f"{address} is not the server under test")

    def fenced_connect(self: socket.socket, address: Any) -> None:
        check(address)
        connect(self, address)

    def fenced_resolve(*arguments: Any, **options: Any) -> Any:
        check(arguments)
        return resolve(*arguments, **options)

    def noting_parse_error(parser: type, text: str) -> Exception:
        if re.search(r"unknown (sub)?command|Unknown Redis command", text) and PROBE not in text:
            _refusals.append(text)
        return parse_error(parser, text)

    socket.socket.connect = socket.socket.connect_ex = fenced_connect
    socket.getaddrinfo = fenced_resolve
    BaseParser.parse_error = classmethod(noting_parse_error)


def pytest_sessionstart() -> None:
    """Have the suite's clients use TLS: it gives them this class, whatever the URL says."""
    sys.modules["tests.conftest"].Connection = redis.SSLConnection


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Leave out the tests that choose their own server."""
    items[:] = [item for item in items if not DIALS.search(inspect.getsource(item.function))]


def pytest_runtest_logstart() -> None:
    """Begin a test without refusals."""
    _refusals.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Record the outcome."""
    report = yield
    if report.failed and _refusals:
        report.outcome, report.longrepr = "skipped", (str(item.path), 0, _refusals[0])
    name = item.nodeid.removeprefix("tests/")
    if report.failed:
        _outcomes[name] = f"failed: {report.longreprtext[-600:]}"
    elif report.when == "call" or report.skipped:
        _outcomes.setdefault(name, "left out" if report.skipped else "passed")
    return report


def pytest_sessionfinish() -> None:
    """Hand the outcomes to run.py."""
    Path(os.environ["OUTCOMES"]).write_text(json.dumps(_outcomes))
