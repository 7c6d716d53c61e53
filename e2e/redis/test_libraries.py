"""The examples, and libraries that keep caches, sessions, limits and locks in Redis."""

import os
import subprocess
import sys
from pathlib import Path

import flask
import flask_caching
import flask_session
import limits
import pytest
import redis
from django.conf import settings
from django_redis.cache import RedisCache

HERE = Path(__file__).parent
EXAMPLES = HERE.parent.parent / "examples/redis"


def printed(program: Path, url: str) -> list[str]:
    # Node looks for packages beside a program's file, and for those of its input in the working directory.
    command = [sys.executable, program] if program.suffix == ".py" else ["node", "--input-type=module"]
    environment = os.environ | {"REDIS_URL": url}
    with program.open() as source:
        output = subprocess.check_output(command, stdin=source, cwd=HERE, env=environment, text=True, timeout=120)
    return output.splitlines()


@pytest.mark.parametrize(
    ("name", "lines"),
    [
        ("counter.py", ["allowed: [True, True, False]", "balances: ['70', '30']", "locked twice: False"]),
        ("django_sessions.py", ["prices: {'price:tea': 3, 'price:cake': 5}", "session of: ada"]),
        ("stock.mjs", ["reserved: 1 0", "left: 2"]),
    ],
)
def test_example(url: str, name: str, lines: list[str]) -> None:
    assert printed(EXAMPLES / name, url) == lines


def test_libraries_for_node(url: str) -> None:
    names = ["keyv", "connect-redis", "rate-limiter-flexible", "rate-limit-redis", "redlock"]
    assert printed(HERE / "libraries.mjs", url) == names


def test_django_redis(url: str) -> None:
    settings.configure()
    cache = RedisCache(url, {})
    cache.set_many({"a:1": 1, "a:2": [2], "b": 3}, timeout=5_000)
    assert (cache.incr("a:1", 4), cache.get_many(["a:2", "none"])) == (5, {"a:2": [2]})
    assert 4_000 < cache.ttl("b") <= 5_000
    with cache.lock("lock", timeout=600):
        assert cache.delete_pattern("a:*") == 2
    assert cache.keys("*") == ["b"]


def test_flask_caching_and_flask_session(url: str) -> None:
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(url))
    flask_session.Session(app)
    cache = flask_caching.Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})

    @app.get("/")
    def visit() -> list[object]:
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return [flask.session["visits"], cache.add("first", flask.session["visits"]), cache.get_many("first", "none")]

    browser = app.test_client()
    assert [browser.get("/").json for _ in range(2)] == [[1, True, [1, None]], [2, False, [1, None]]]
    with app.app_context():
        assert (cache.clear(), cache.get("first")) == (True, None)


@pytest.mark.parametrize("strategy", ["fixed-window", "sliding-window-counter"])
def test_limits(url: str, strategy: str) -> None:
    limiter = limits.strategies.STRATEGIES[strategy](limits.storage.storage_from_string(url))
    rate = limits.parse("2/day")
    assert [limiter.hit(rate, "ada") for _ in range(3)] == [True, True, False]
    assert limiter.get_window_stats(rate, "ada").remaining == 0
    limiter.clear(rate, "ada")
    assert limiter.hit(rate, "ada")
