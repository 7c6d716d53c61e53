"""A read-through cache: prints the profile of each user on standard input. All processes together query a user once."""

import functools
import json
import sys
import time

import lockstep


def query(user: str) -> str:
    """Stand in for a slow database."""
    print("querying", user, flush=True)
    time.sleep(0.2)
    return json.dumps({"name": user.title()})


with lockstep.connect() as client:
    client.cache("profiles").declare(default_ttl=600)
    profiles = client.cache("profiles").with_near_cache(16 << 20)
    for user in map(str.strip, sys.stdin):
        profile = json.loads(profiles.get_or_load(user, functools.partial(query, user)))
        print("hello", profile["name"], flush=True)
