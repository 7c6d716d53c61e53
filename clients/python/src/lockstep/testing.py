"""A throwaway node for the tests of an application. With pytest, ask for the fixture `lockstep_node`.

Invariant: the node ends with this process, however that ends: it stops when its standard input is closed.
"""

import contextlib
import functools
import http.client
import json
import os
import selectors
import subprocess
from types import TracebackType
from typing import Self

from lockstep.blocking import Client, connect
from lockstep.errors import InvalidArgumentError, LockstepError

__all__ = ["DevNode"]

# How long the node may take to start, to answer or to stop, in seconds. It needs one, unless the machine is very busy.
_LIMIT = 60.0


class DevNode:
    """Runs `lockstep-node dev` on free ports, until it is closed. Its addresses are `HOST:PORT`."""

    def __init__(self) -> None:
        """Start the program that `LOCKSTEP_NODE_BIN` names, or else the one in the `PATH`. Wait until it is ready."""
        program = os.environ.get("LOCKSTEP_NODE_BIN") or "lockstep-node"
        self._open = contextlib.ExitStack()
        try:
            # In a group of its own, so that after a Ctrl-C the clients can still close.
            self._process = subprocess.Popen(
                [program, "dev", "--fixture"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
            )
        except OSError as error:
            raise LockstepError(
                f"cannot run {program}: {error.strerror}. Build it with `make build` in Lockstep's repository, "
                "and put it into the PATH, or name it in LOCKSTEP_NODE_BIN"
            ) from None
        self._open.enter_context(self._process)
        self._open.callback(self._stop)
        try:
            addresses = self._read_addresses(program)
        except BaseException:
            self.close()
            raise
        self.client_address: str = addresses["client"]
        """What to give to `connect`."""
        self.http_address: str = addresses["http"]
        """Of the gateway and the console."""
        self.redis_address: str = addresses["redis"]
        self.sqs_address: str = addresses["sqs"]

    @functools.cached_property
    def client(self) -> Client:
        """A blocking client, which is closed with the node. It ignores the credentials that variables name."""
        return self._open.enter_context(connect(self.client_address, authority="", token_file=""))

    def expire_lock(self, name: str) -> int:
        """Make the sessions run out that hold a lock, a semaphore, an election or a job. Return how many there were."""
        return self._expire(lock=name)

    def expire_session(self, session_id: str) -> int:
        """Make the session of this `id` run out. Return 1, or 0 if it was over."""
        try:
            number = int(session_id, 16)
        except TypeError, ValueError:
            raise InvalidArgumentError(f"{session_id!r} is not the `id` of a session") from None
        return self._expire(session=str(number))

    def expire_leases(self, queue: str) -> int:
        """Make the leases of a queue's delivered, unsettled messages run out. Return how many there were."""
        return self._expire(queue=queue)

    def close(self) -> None:
        """Stop the node, which deletes its data."""
        self._open.close()

    def __enter__(self) -> Self:
        """Use it for a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        self.close()

    def _read_addresses(self, program: str) -> dict[str, str]:
        output = self._process.stdout
        assert output is not None
        with selectors.DefaultSelector() as selector:
            selector.register(output, selectors.EVENT_READ)
            line = output.readline() if selector.select(_LIMIT) else b""
        try:
            return dict(json.loads(line))
        except ValueError:
            raise LockstepError(f"`{program} dev` did not get ready: see what it wrote to standard error") from None

    def _stop(self) -> None:
        # Closing its input would not do: a forked child has a copy of the pipe.
        self._process.terminate()
        try:
            self._process.wait(_LIMIT)
        except subprocess.TimeoutExpired:
            self._process.kill()

    def _expire(self, **target: str) -> int:
        with contextlib.closing(http.client.HTTPConnection(self.http_address, timeout=_LIMIT)) as connection:
            connection.request("POST", "/dev/expire", json.dumps(target), {"content-type": "application/json"})
            answer = connection.getresponse()
            text = answer.read().decode().strip()
        if answer.status != http.HTTPStatus.OK:
            raise (InvalidArgumentError if answer.status == http.HTTPStatus.BAD_REQUEST else LockstepError)(text)
        return int(json.loads(text)["expired"])
