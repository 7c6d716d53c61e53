"""A rate limiter, a transaction and a lock with redis-py.

REDIS_URL=redis://127.0.0.1:6379 python counter.py
"""

import os

import redis

client = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)


def allow(user: str, limit: int) -> bool:
    """Count a request, and say whether it is within this minute's limit."""
    with client.pipeline() as transaction:
        count, _ = transaction.incr(f"requests:{user}").expire(f"requests:{user}", 60, nx=True).execute()
    return count <= limit


def transfer(transaction: redis.client.Pipeline) -> None:
    """Move 30 from one account to another. It runs again if the balance changes meanwhile."""
    if int(transaction.get("balance:ada")) >= 30:
        transaction.multi()
        transaction.decrby("balance:ada", 30).incrby("balance:bob", 30)


client.delete("requests:ada")
print("allowed:", [allow("ada", limit=2) for _ in range(3)])

client.mset({"balance:ada": 100, "balance:bob": 0})
client.transaction(transfer, "balance:ada")
print("balances:", client.mget("balance:ada", "balance:bob"))

with client.lock("report", timeout=30):
    print("locked twice:", client.lock("report").acquire(blocking=False))
