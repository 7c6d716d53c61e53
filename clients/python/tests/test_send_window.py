"""The bound on the messages that a blocking producer holds."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lockstep.background import call_soon, wait_for
from lockstep.queues.sending import SendWindow


def until_waiting(window: SendWindow, senders: int) -> None:
    deadline = time.monotonic() + 30
    while window._waiting != senders:
        assert time.monotonic() < deadline, f"{window._waiting} senders wait, not {senders}"
        time.sleep(0.01)


def test_each_answer_admits_one_waiting_sender() -> None:
    window = SendWindow(2)
    with ThreadPoolExecutor(5) as pool:
        senders = [pool.submit(window.acquire) for _ in range(5)]
        try:
            for waiting in (3, 2, 1):
                until_waiting(window, waiting)
                call_soon(window.release)
            until_waiting(window, 0)
        finally:
            for _ in senders:
                call_soon(window.release)


def test_an_interrupted_sender_does_not_shrink_the_window(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    window = SendWindow(1)
    window.acquire()
    monkeypatch.setattr(window._moved, "wait", interrupt)
    with pytest.raises(KeyboardInterrupt):
        window.acquire()
    monkeypatch.undo()
    call_soon(window.release)
    wait_for(asyncio.sleep(0))
    sender = threading.Thread(target=window.acquire, daemon=True)
    sender.start()
    sender.join(30)
    assert not sender.is_alive()
