"""Django's cache and sessions. In a project, the two settings go into settings.py.

REDIS_URL=redis://127.0.0.1:6379 python django_sessions.py
"""

import os

from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": os.environ["REDIS_URL"]}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)

cache.set_many({"price:tea": 3, "price:cake": 5}, timeout=300)
print("prices:", cache.get_many(["price:tea", "price:cake"]))

session = SessionStore()
session["user"] = "ada"
session.save()
print("session of:", SessionStore(session.session_key)["user"])
