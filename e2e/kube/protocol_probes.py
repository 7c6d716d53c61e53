"""Redis and SQS clients that know only the Service: protocol_probes.py HOST ADDRESS CA-FILE TOKEN-FILE QUEUE DATABASES.

As client libraries do, each keeps its connection until it breaks or times out, also after an error reply.
They run until SIGTERM, and then print their longest waits and the violations as `figure` lines.
"""

import http.client
import json
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

HOST, ADDRESS, CA_FILE, TOKEN_FILE, QUEUE, DATABASES = sys.argv[1:]
TOKEN = Path(TOKEN_FILE).read_text()
TLS = ssl.create_default_context(cafile=CA_FILE)
# Of each protocol. The Service picks pods at random; all of these miss a given one of three in one run of a hundred.
CLIENTS = 12
# In seconds: the clients' timeout, their pause between requests, and how long the last messages may take to arrive.
TIMEOUT, PAUSE, DRAIN = 3, 0.25, 30

stop = threading.Event()
violations: list[str] = []
sent: set[str] = set()
received: set[str] = set()


class RefusedError(Exception):
    """The server has answered with an error."""


def connect(port: int) -> ssl.SSLSocket:
    """Open a TLS connection to the Service."""
    return TLS.wrap_socket(socket.create_connection((ADDRESS, port), TIMEOUT), server_hostname=HOST)


class Redis:
    """Increments a counter of its own, which must never fall back."""

    def __init__(self, number: int) -> None:
        """Connect at the first request."""
        self.number, self.count, self.stream = number, 0, None

    def call(self, *arguments: str) -> bytes:
        """Send a command whose reply is one line."""
        encoded = "".join(f"${len(argument)}\r\n{argument}\r\n" for argument in arguments)
        self.stream.write(f"*{len(arguments)}\r\n{encoded}".encode())
        self.stream.flush()
        reply = self.stream.readline()
        if not reply:
            raise ConnectionResetError
        if reply.startswith(b"-"):
            raise RefusedError(reply)
        return reply[1:]

    def step(self) -> None:
        """Increment the counter once."""
        if self.stream is None:
            self.stream = connect(6379).makefile("rwb")
            try:
                self.call("AUTH", "default", TOKEN)
                self.call("SELECT", str(self.number % int(DATABASES)))
            except RefusedError as error:
                raise ConnectionRefusedError(error) from error
        count = int(self.call("INCR", f"counter-{self.number}"))
        if count <= self.count:
            violations.append(f"counter {self.number} is {count} after {self.count}")
        self.count = count


class Sqs:
    """Sends a message, and deletes those that it receives."""

    def __init__(self, number: int) -> None:
        """Connect at the first request."""
        self.number, self.count, self.stream = number, 0, None

    def call(self, action: str, **fields: Any) -> dict[str, Any]:
        """Call an action on the queue."""
        if self.stream is None:
            self.stream = http.client.HTTPConnection(HOST, 9324)
            self.stream.auto_open = False
            self.stream.sock = connect(9324)
        headers = {
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Target": f"AmazonSQS.{action}",
            "X-Amz-Security-Token": TOKEN,
        }
        body = json.dumps({"QueueUrl": f"https://{HOST}:9324/000000000000/{QUEUE}", **fields})
        self.stream.request("POST", "/", body, headers)
        response = self.stream.getresponse()
        answer = response.read()
        if response.status != http.HTTPStatus.OK:
            raise RefusedError(answer)
        return json.loads(answer or "{}")

    def step(self) -> None:
        """Send one message, and consume."""
        self.count += 1
        message = f"{self.number}-{self.count}"
        self.call("SendMessage", MessageBody=message)
        sent.add(message)
        self.consume()

    def consume(self) -> None:
        """Receive and delete up to ten messages."""
        for message in self.call("ReceiveMessage", MaxNumberOfMessages=10, VisibilityTimeout=5).get("Messages", []):
            received.add(message["Body"])
            self.call("DeleteMessage", ReceiptHandle=message["ReceiptHandle"])


def attempt(client: Redis | Sqs, request: Callable[[], None]) -> bool:
    """Make a request, and return whether it succeeded."""
    try:
        request()
    except (OSError, http.client.HTTPException, RefusedError) as error:
        print(f"{time.time():.1f} {type(client).__name__} {client.number}: {error!r}", flush=True)
        if not isinstance(error, RefusedError):
            client.stream = None
        return False
    return True


def longest_wait(client: Redis | Sqs) -> float:
    """From one success to the next. A wait that has not ended counts too."""
    served, longest = time.monotonic(), 0.0
    while not stop.wait(PAUSE):
        is_served = attempt(client, client.step)
        now = time.monotonic()
        longest = max(longest, now - served)
        if is_served:
            served = now
    return longest


def main() -> None:
    """Run all clients until SIGTERM, and judge them."""
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    clients = {"redis": [Redis(at) for at in range(CLIENTS)], "sqs": [Sqs(at) for at in range(CLIENTS)]}
    with ThreadPoolExecutor(2 * CLIENTS) as pool:
        waits = {name: [pool.submit(longest_wait, client) for client in some] for name, some in clients.items()}
        while not stop.wait(PAUSE) and not all(client.count for client in clients["redis"]):
            pass
        print("every client is served", flush=True)
        for name, some in waits.items():
            print(f"figure {name}_gap {max(wait.result() for wait in some):.1f} s")
    last, deadline = Sqs(CLIENTS), time.monotonic() + DRAIN
    while sent - received and time.monotonic() < deadline:
        attempt(last, last.consume)
        time.sleep(PAUSE)
    violations.extend(f"message {message} was confirmed and never delivered" for message in sent - received)
    for violation in violations:
        print(f"violation: {violation}")
    print(f"figure violations {len(violations)} count")


if __name__ == "__main__":
    main()
