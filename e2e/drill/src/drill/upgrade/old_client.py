"""Uses the last release's Python client, as old_clients.rs describes. It connects only once."""

import faulthandler
import os
import select
import sys

import lockstep

# Seconds that any step may take.
PATIENCE = 60

assert lockstep.__file__.startswith(os.environ["PYTHONPATH"]), f"this is not the release's client: {lockstep.__file__}"

with lockstep.connect() as client, client.session(ttl=PATIENCE) as session:
    queue, cache = client.queue("old-python"), client.cache("old-python")
    queue.declare(partitions=1, visibility=5)
    cache.declare()
    near = cache.with_near_cache(1 << 20)
    with session.lock("old-python/held") as held, queue.producer() as producer, queue.consumer() as consumer:
        tokens: list[int] = []
        is_last = False
        while not is_last:
            # Ends the program if a call hangs.
            faulthandler.dump_traceback_later(PATIENCE, exit=True)
            is_last = bool(select.select([sys.stdin], [], [], 0.02)[0])
            with session.lock("old-python/turns") as lock:
                assert not tokens or lock.token > tokens[-1], (tokens[-1], lock.token)
                tokens.append(lock.token)
            turn = str(len(tokens)).encode()

            cache.put("turn", turn)
            entry = near.get("turn")
            assert (entry and entry.value) == turn, (turn, entry)

            producer.publish(turn)
            # Earlier messages come again if their acknowledgement was lost.
            for delivery in consumer:
                with delivery:
                    assert int(delivery.data) <= int(turn), (turn, delivery.data)
                if delivery.data == turn:
                    break
            if len(tokens) == 1:
                os.write(1, b"working\n")
        assert held.is_held
