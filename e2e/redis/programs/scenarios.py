"""Uses a Python library or a command-line program as its manual does: scenarios.py NAME, with REDIS_URL set."""

import asyncio
import hashlib
import inspect
import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlparse
from urllib.request import Request, urlopen

import redis
from cluster import until

URL = os.environ["REDIS_URL"]
# Seconds for one step, on a loaded machine.
LIMIT = 90
client = redis.from_url(URL)


def django_redis() -> None:
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}})
    cache.set_many({f"page:{number}": number for number in range(5_000)} | {"other": 1}, timeout=5_000)
    assert cache.incr("page:1", 4) == 5
    with cache.lock("lock", timeout=600):
        assert cache.delete_pattern("page:*") == 5_000
    assert cache.keys("*") == ["other"]


def django_cacheops() -> None:
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connection

    settings.configure(
        DEBUG=True,
        INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        CACHEOPS_REDIS=URL,
        CACHEOPS={"auth.group": {"ops": "all", "timeout": 600, "lock": True}},
    )
    django.setup()
    from cacheops import invalidate_model
    from django.contrib.auth.models import Group

    def names_and_queries() -> tuple[list[str], int]:
        before = len(connection.queries)
        return [group.name for group in Group.objects.order_by("name")], len(connection.queries) - before

    call_command("migrate", verbosity=0)
    Group.objects.create(name="a")
    assert [names_and_queries() for _ in range(2)] == [(["a"], 1), (["a"], 0)]
    Group.objects.create(name="b")
    assert [names_and_queries() for _ in range(2)] == [(["a", "b"], 1), (["a", "b"], 0)]
    invalidate_model(Group)
    assert names_and_queries() == (["a", "b"], 1)


async def django_channels() -> None:
    from channels_redis.core import RedisChannelLayer
    from channels_redis.pubsub import RedisPubSubChannelLayer

    for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
        layers = [kind(hosts=[URL]) for _ in range(3)]
        receivers = []
        for layer in layers:
            channel = await layer.new_channel()
            await layer.group_add("room", channel)
            receivers.append(asyncio.create_task(layer.receive(channel)))
        # The second kind does not wait for its subscriptions.
        while not all(receiver.done() for receiver in receivers):
            await layers[0].group_send("room", {"type": "hello"})
            await asyncio.wait(receivers, timeout=LIMIT if kind is RedisChannelLayer else 1)
        assert await asyncio.gather(*receivers) == [{"type": "hello"}] * 3
        for layer in layers:
            await layer.flush()
    assert client.keys() == []


def flask_caching() -> None:
    from flask import Flask
    from flask_caching import Cache

    app, calls = Flask(__name__), iter(range(9))
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})
    app.get("/")(cache.cached()(lambda: [next(calls)]))
    assert [app.test_client().get("/").json for _ in range(2)] == [[0], [0]]
    cache.clear()
    assert app.test_client().get("/").json == [1]


def flask_session() -> None:
    from flask import Flask, session
    from flask_session import Session

    app = Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=client)
    Session(app)

    @app.get("/")
    def visit() -> list[int]:
        session["visits"] = session.get("visits", 0) + 1
        return [session["visits"]]

    browser = app.test_client()
    assert [browser.get("/").json for _ in range(2)] == [[1], [2]]


def flask_limiter(strategy: str = "fixed-window") -> None:
    from flask import Flask
    from flask_limiter import Limiter

    app = Flask(__name__)
    limiter = Limiter(lambda: "ada", app=app, storage_uri=URL, strategy=strategy, headers_enabled=True)
    app.get("/")(limiter.limit("2/day")(lambda: "hello"))
    assert [app.test_client().get("/").status_code for _ in range(3)] == [200, 200, 429]
    limiter.reset()
    assert app.test_client().get("/").headers["X-RateLimit-Remaining"] == "1"


def flask_limiter_moving_window() -> None:
    flask_limiter("moving-window")


def dogpile_cache() -> None:
    from dogpile.cache import make_region

    arguments = {"url": URL, "distributed_lock": True, "thread_local_lock": False, "redis_expiration_time": 600}
    region = make_region().configure("dogpile.cache.redis", arguments=arguments)
    assert [region.get_or_create("a", lambda: 1), region.get_or_create("a", lambda: 2)] == [1, 1]
    region.set_multi({"a": 3, "b": 4})
    assert region.get_multi(["a", "b"]) == [3, 4]


async def fastapi_cache2() -> None:
    from fastapi_cache import FastAPICache
    from fastapi_cache.backends.redis import RedisBackend
    from fastapi_cache.decorator import cache

    FastAPICache.init(RedisBackend(redis.asyncio.from_url(URL)), prefix="app")
    calls = iter(range(9))

    @cache(expire=600, namespace="pages")
    async def page() -> int:
        return next(calls)

    assert [await page(), await page()] == [0, 0]
    await FastAPICache.clear("pages")
    assert await page() == 1


def python_redis_lock() -> None:
    import redis_lock

    def count() -> None:
        for _ in range(5):
            with redis_lock.Lock(client, "counter", expire=60, auto_renewal=True):
                client.set("count", int(client.get("count") or 0) + 1)

    threads = [threading.Thread(target=count) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert client.get("count") == b"20"
    assert redis_lock.Lock(client, "held").acquire()
    assert not redis_lock.Lock(client, "held").acquire(timeout=1)
    redis_lock.reset_all(client)
    assert redis_lock.Lock(client, "held").acquire(blocking=False)


@contextmanager
def running(*command: str) -> Iterator[None]:
    with subprocess.Popen(command) as process:
        try:
            yield
        finally:
            process.terminate()


def celery_broker() -> None:
    from celery_jobs import WORKER, app, note

    done = Path("done")
    done.touch()
    with running(*WORKER, "--task-events"):
        for number, options in enumerate([{}, {"priority": 6}, {"countdown": 1}]):
            note.apply_async([number], ignore_result=True, **options)
        until("the tasks run", lambda: sorted(done.read_text().split()) == ["0", "1", "2"], LIMIT)
        assert len(app.control.ping(timeout=LIMIT, limit=1)) == 1


def celery_results() -> None:
    from celery import chord, group

    from celery_jobs import WORKER, note, total

    with running(*WORKER):
        assert note.delay(7).get(LIMIT) == 7
        assert group(note.s(number) for number in range(10))().get(LIMIT) == list(range(10))
        assert chord(note.s(number) for number in range(10))(total.s()).get(LIMIT) == 45


def dramatiq() -> None:
    from dramatiq import Worker, actor
    from dramatiq.brokers.redis import RedisBroker
    from dramatiq.results import Results
    from dramatiq.results.backends import RedisBackend

    # Every call also does the maintenance, which is rare by default.
    broker, backend = RedisBroker(url=URL, maintenance_chance=1_000_000), RedisBackend(url=URL)
    broker.add_middleware(Results(backend=backend))
    double = actor(lambda number: 2 * number, actor_name="double", broker=broker, store_results=True)
    worker = Worker(broker, worker_threads=2)
    worker.start()
    messages = [double.send_with_options(args=(number,), delay=100 * number or None) for number in range(5)]
    assert [one.get_result(backend=backend, block=True, timeout=1000 * LIMIT) for one in messages] == [0, 2, 4, 6, 8]
    broker.join("default")
    worker.stop()


def huey() -> None:
    from huey import PriorityRedisHuey, RedisHuey

    for kind in (RedisHuey, PriorityRedisHuey):
        tasks = kind(url=URL)
        double = tasks.task(name="double")(lambda number: 2 * number)
        consumer = tasks.create_consumer(workers=2)
        consumer.start()
        results = [double(1), double.schedule((2,), delay=1)]
        assert [result.get(blocking=True, timeout=LIMIT) for result in results] == [2, 4]
        consumer.stop(graceful=True)


def rq() -> None:
    from rq import Queue, Retry, Worker

    jobs = Queue(connection=client)
    job = jobs.enqueue("operator.add", 1, 2)
    dependent = jobs.enqueue("operator.mul", 2, 3, depends_on=job)
    failing = jobs.enqueue("operator.truediv", 1, 0, retry=Retry(1))
    waited = []
    waiter = threading.Thread(target=lambda: waited.append(dependent.latest_result(timeout=LIMIT)))
    waiter.start()
    Worker([jobs], connection=client).work(burst=True)
    waiter.join()
    assert (job.get_status(), job.return_value(), waited[0].return_value) == ("finished", 3, 6)
    assert "ZeroDivisionError" in failing.latest_result().exc_string
    assert jobs.failed_job_registry.get_job_ids() == [failing.id]


async def taskiq() -> None:
    from taskiq.api import run_receiver_task
    from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

    broker = RedisStreamBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))

    @broker.task(task_name="double")
    async def double(number: int) -> int:
        return 2 * number

    await broker.startup()
    worker = asyncio.create_task(run_receiver_task(broker))
    tasks = [await double.kiq(number) for number in range(10)]
    assert [(await task.wait_result(timeout=LIMIT)).return_value for task in tasks] == list(range(0, 20, 2))
    group = (broker.queue_name, broker.consumer_group_name)
    await asyncio.to_thread(until, "all are acknowledged", lambda: client.xpending(*group)["pending"] == 0)
    worker.cancel()


def redis_cli() -> None:
    def printed(*arguments: str, **options: Any) -> str:
        trust = ["--cacert", os.environ["SSL_CERT_FILE"]] if URL.startswith("rediss") else []
        return subprocess.check_output(["redis-cli", "-u", URL, *trust, *arguments], text=True, **options)

    commands = "SET string abc\r\nHSET hash a 1\r\nSADD set a b\r\nZADD zset 1 a\r\nRPUSH list a b c\r\n"
    assert "errors: 0, replies: 5" in printed("--pipe", input=commands)
    assert sorted(printed("--scan").split()) == ["hash", "list", "set", "string", "zset"]
    assert "1 lists with 3 items" in printed("--bigkeys")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def redis_exporter() -> None:
    client.mset({"a": 1, "b": 2})
    client.rpush("jobs", 1, 2)
    port = free_port()
    options = [f"--redis.addr={URL}", f"--web.listen-address=127.0.0.1:{port}", "--check-single-keys=jobs"]
    with running("prometheus-redis-exporter", *options):
        until("the exporter listens", lambda: listens(port))
        lines = urlopen(f"http://127.0.0.1:{port}/metrics").read().decode().splitlines()
    metrics = dict(line.rsplit(" ", 1) for line in lines)
    names = ["redis_up", 'redis_db_keys{db="db0"}', 'redis_key_size{db="db0",key="jobs"}']
    assert [metrics.get(name) for name in names] == ["1", "3", "2"], lines
    assert {"redis_memory_used_bytes", "redis_connected_clients", "redis_uptime_in_seconds"} <= metrics.keys()


def docker_registry() -> None:
    port, blob = free_port(), b"a layer"
    settings = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(Path.cwd())}, "cache": {"blobdescriptor": "redis"}},
        "redis": {"addr": urlparse(URL).netloc},
        "http": {"addr": f"127.0.0.1:{port}"},
    }
    Path("registry.yml").write_text(json.dumps(settings))
    blobs, digest = f"http://127.0.0.1:{port}/v2/app/blobs", f"sha256:{hashlib.sha256(blob).hexdigest()}"
    with running("docker-registry", "serve", "registry.yml"):
        until("the registry listens", lambda: listens(port))
        upload = urlopen(Request(f"{blobs}/uploads/", method="POST")).headers["Location"]
        urlopen(Request(f"{upload}&digest={digest}", blob, {"Content-Type": "application/octet-stream"}, method="PUT"))
        assert urlopen(f"{blobs}/{digest}").read() == blob
    assert sorted(client.type(key) for key in client.scan_iter()) == [b"hash", b"hash", b"set"]


def traefik() -> None:
    port, url = free_port(), urlparse(URL)

    def router(name: str) -> dict[str, str]:
        # This service answers with 418.
        settings = {"rule": f"Path(`/{name}`)", "service": "noop@internal"}
        return {f"traefik/http/routers/{name}/{key}": value for key, value in settings.items()}

    def has_route(name: str) -> bool:
        try:
            urlopen(f"http://127.0.0.1:{port}/{name}")
        except HTTPError as answer:
            return answer.code == HTTPStatus.IM_A_TEAPOT
        return False

    options = ["--global.checkNewVersion=false", f"--entryPoints.web.address=127.0.0.1:{port}"]
    options.append(f"--providers.redis.endpoints={url.hostname}:{url.port}")
    if url.scheme == "rediss":
        ca = os.environ["SSL_CERT_FILE"]
        options += [f"--providers.redis.password={url.password}", f"--providers.redis.tls.ca={ca}"]
    client.mset(router("first"))
    with running("traefik", *options):
        until("Traefik has the first route", lambda: listens(port) and has_route("first"), LIMIT)
        for name in ("second", "third"):
            client.mset(router(name))
            until("Traefik has the new route", partial(has_route, name), LIMIT)
        client.delete(*router("second"))
        until("Traefik has dropped the route", lambda: not has_route("second"), LIMIT)


if __name__ == "__main__":
    started = globals()[sys.argv[1].replace("-", "_")]()
    if inspect.iscoroutine(started):
        asyncio.run(started)
