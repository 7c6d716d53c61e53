"""Calls over the HTTP/JSON gateway, as a program without a Lockstep client makes them.

Invariant: a call that gets no answer is repeated at the next node, so every request must be safe to repeat.
"""

import json
import ssl
import time
from argparse import Namespace
from collections import deque
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlsplit

from lockstep import RefusedError, UnknownOutcomeError

# In seconds: for a call with all its tries, longer than a lock is waited for; and between two tries.
LIMIT, _PAUSE = 30, 0.1
_TRANSIENT = {"LIMIT_EXCEEDED", "OVERLOADED", "UNKNOWN_OUTCOME"}


class Gateway:
    """One user's connections. Locust has patched the sockets, so a call blocks only its greenlet."""

    def __init__(self, options: Namespace, random: Random) -> None:
        urls = options.gateway.split(",")
        self._connections = deque(_connection(url, options) for url in random.sample(urls, len(urls)))
        self._headers = {"Content-Type": "application/json"}
        if options.token_file:
            self._headers["Authorization"] = f"Bearer {Path(options.token_file).read_text().strip()}"

    def call(self, service: str, method: str, **request: Any) -> dict[str, Any]:
        """The answer to a call. A refusal is raised, as is the failure of one of its results."""
        path = f"/lockstep.{service}.v1.{service.title()}Service/{method}"
        give_up = time.monotonic() + LIMIT
        while time.monotonic() < give_up:
            if (answer := self._try(path, request)) is not None:
                return answer
            if "identity" in request:
                request["identity"]["isRepeat"] = True
            self.close()
            self._connections.rotate()
            time.sleep(_PAUSE)
        raise UnknownOutcomeError(f"{method}: no answer within {LIMIT} s")

    def close(self) -> None:
        """Close the connection in use."""
        self._connections[0].close()

    def _try(self, path: str, request: dict[str, Any]) -> dict[str, Any] | None:
        connection = self._connections[0]
        try:
            connection.request("POST", path, json.dumps(request).encode(), self._headers)
            response = connection.getresponse()
            answer = json.load(response)
        except OSError, HTTPException:
            return None
        failures = (result["failure"] for result in answer.get("results", ()) if result.get("failure"))
        failure = next(failures, None) if response.status == HTTPStatus.OK else answer
        if failure is None:
            return answer
        # A call has the name of gRPC's code, a result its number.
        if failure["code"] in ("unavailable", 14) or failure["reason"] in _TRANSIENT:
            return None
        raise RefusedError(failure["message"], reason=failure["reason"])


def _connection(url: str, options: Namespace) -> HTTPConnection:
    parts = urlsplit(url)
    if parts.scheme == "http":
        return HTTPConnection(parts.netloc, timeout=LIMIT)
    context = ssl.create_default_context(cafile=options.authority)
    if options.certificate:
        context.load_cert_chain(options.certificate, options.key)
    return HTTPSConnection(parts.netloc, timeout=LIMIT, context=context)
