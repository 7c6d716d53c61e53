"""The examples, and libraries that keep caches, sessions, limits and locks in Redis."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import flask
import flask_caching
import flask_session
import limits
import pytest
import redis
from deployment import Deployment, User
from django.conf import settings
from django_redis.cache import RedisCache

import database

HERE = Path(__file__).parent
EXAMPLES = HERE.parent.parent / "examples/redis"


@pytest.fixture(scope="module")
def deployment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    cluster = Deployment(tmp_path_factory.mktemp("deployment"), {"SHARDS": "1"})
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def user(deployment: Deployment) -> User:
    return database.create(deployment, 0)


@pytest.fixture
def url(deployment: Deployment, user: User) -> str:
    url = database.python_url(deployment, user)
    with redis.from_url(url) as client:
        client.flushdb()
    return url


def printed(program: Path, user: User, url: str) -> list[str]:
    # Node looks for packages beside a program's file, and for those of its input in the working directory.
    command = [sys.executable, program] if program.suffix == ".py" else ["node", "--input-type=module"]
    environment = os.environ | user.environment | ({"REDIS_URL": url} if program.suffix == ".py" else {})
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
def test_example(user: User, url: str, name: str, lines: list[str]) -> None:
    assert printed(EXAMPLES / name, user, url) == lines


def test_libraries_for_node(user: User, url: str) -> None:
    names = ["keyv", "connect-redis", "rate-limiter-flexible", "rate-limit-redis", "redlock"]
    assert printed(HERE / "libraries.mjs", user, url) == names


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
