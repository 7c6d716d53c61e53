"""Publishes an order for each line of JSON in its input."""

import json
import sys

import lockstep

with lockstep.connect() as client, client.queue("orders").producer() as producer:
    for line in sys.stdin:
        order = json.loads(line)
        # The key keeps a customer's orders in order.
        producer.publish(lockstep.Message(line, key=order["customer"], id=str(order["id"])))
        print("accepted", order["id"], flush=True)
