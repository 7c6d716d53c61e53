"""Adds each paid order once to the list of its truck, which many customers share. Start as many as you like."""

import json

import lockstep


def ship(delivery: lockstep.Delivery) -> None:
    """If this process freezes and loses the lock, the fence keeps it from writing an outdated list."""
    order = json.loads(delivery.data)
    shipped, truck = f"shipped/{order['id']}", f"trucks/{order['truck']}"
    with client.lock(truck, max_hold=5) as lock:
        # Unlike a plain get, a transaction waits for the previous holder's last write.
        (entry,) = shop.transact(lockstep.Transaction().get(truck)).results
        load = json.loads(entry.value) if isinstance(entry, lockstep.Entry) else []
        loading = lockstep.Transaction().fence(lock).if_absent(shipped).put(shipped, "")
        shop.transact(loading.put(truck, json.dumps([*load, order["id"]])))


with lockstep.connect() as client:
    shop = client.cache("shop")
    client.queue("parcels").work(ship, concurrency=4)
