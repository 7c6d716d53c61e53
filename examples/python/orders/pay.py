"""Books the payment of each order once, and passes the order on. Start as many as you like."""

import json

import lockstep


def pay(delivery: lockstep.Delivery) -> None:
    """An earlier attempt may have booked it. The transaction then changes nothing, and the order still moves on."""
    order = json.loads(delivery.data)
    paid = f"paid/{order['id']}"
    booking = lockstep.Transaction().if_absent(paid).put(paid, "")
    shop.transact(booking.increment(f"spent/{order['customer']}", order["price"]).increment("revenue", order["price"]))
    delivery.set_follow_up("parcels", lockstep.Message(delivery.data, key=order["customer"]))


with lockstep.connect() as client:
    shop = client.cache("shop")
    client.queue("orders").work(pay)
