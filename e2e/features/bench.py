"""Times rights, retries, calendars, fences, diagnostics and restores through each interface, on two sizes of state.

Invariant: a call counts only if it had its effect. A wrong answer fails the run, and a missed goal does not.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import botocore.config
import botocore.exceptions
import lockstep
import redis
from cluster import program, until
from deployment import Deployment, User


@dataclass(frozen=True)
class State:
    """How much the cluster holds. Each of the `users` has as many `rules`, and so has each user that is timed."""

    messages: int
    delayed: int
    keys: int
    schedules: int
    locks: int
    users: int
    rules: int


SMALL = State(messages=1_000, delayed=100, keys=1_000, schedules=10, locks=10, users=0, rules=0)
QUICK = State(messages=20_000, delayed=4_000, keys=20_000, schedules=100, locks=500, users=10, rules=250)
# A cluster holds at most 1,000 schedules and 1 MiB of users, and a user 256 rules.
LARGE = State(messages=1_000_000, delayed=200_000, keys=1_000_000, schedules=1_000, locks=10_000, users=50, rules=250)

# Far above the noise of a median, and far below what a scan of a thousand times as much would cost.
GOAL_GROWTH = 3
# These look at every key, read the whole backup, or publish for every schedule.
GROWING = {"largest", "top", "schedules_last_late", "backup", "restore_small_queue", "restore_namespace"}

# Database 0 of the Redis port, so that all interfaces see the same keys.
NAMESPACE = "redis-0"
# Each user is named after its verb.
RULES = {
    "use": ["queue use orders", "queue use invoices", f"cache use {NAMESPACE}", "lock use shop/*"],
    "publish": ["queue publish orders"],
    "consume": ["queue consume orders"],
    "redrive": ["queue redrive orders"],
}
DATA = "x" * 100
DATA_BASE64 = "eHh4" * 33 + "eA=="
# No message, lease or schedule with one of these comes due during a run.
HOUR = 3_600
LEAP_DAY = "0 0 29 2 *"
# Seconds for one call, which may be the restore of a million keys.
PATIENCE = 300

type Samples = dict[tuple[str, str], list[float]]
"""Seconds, by feature and interface."""


class Gateway:
    """One user's connection to the JSON gateway."""

    def __init__(self, cluster: Deployment, user: User) -> None:
        """It connects with the first call."""
        self._connection = http.client.HTTPSConnection(cluster.http_addresses[0], timeout=PATIENCE, context=cluster.tls)
        self._headers = {"Content-Type": "application/json", "Authorization": f"Bearer {user.token}"}

    def __call__(self, method: str, refusal: str | None = None, /, **fields: Any) -> Any:
        """The answer to a method such as `Queue/Publish`, which must succeed, or be refused for this reason."""
        service, name = method.split("/")
        package = "queue" if service == "Schedule" else service.lower()
        path = f"/lockstep.{package}.v1.{service}Service/{name}"
        self._connection.request("POST", path, json.dumps(fields), self._headers)
        answer = json.load(self._connection.getresponse())
        assert answer.get("reason") == refusal, f"{method}: {answer}"
        assert not any(it.get("failure") for it in answer.get("results", [])), f"{method}: {answer}"
        return answer

    def receive(self, queue: str, most: int = 1) -> list[Any]:
        """Wait for deliveries."""
        request = {"queue": queue, "maxMessages": most, "waitMs": 10_000}
        return list(until(f"a message of {queue}", lambda: self("Queue/Receive", **request).get("deliveries")))

    def settle(self, queue: str, deliveries: list[Any], **verdict: Any) -> None:
        """Give all of them the same verdict."""
        self("Queue/Settle", queue=queue, settlements=[{"receipt": it["receipt"], **verdict} for it in deliveries])

    def acquire(self, session: dict[str, str], *names: str) -> int:
        """Take free locks, and return the token of the first."""
        operation = {"locks": [{"name": it, "mode": "LOCK_MODE_EXCLUSIVE"} for it in names], "wait": {"noWait": {}}}
        return int(self("Lock/Acquire", operation=operation, **session)["grants"][0]["token"])

    def open_session(self) -> dict[str, str]:
        """The fields that name a session, which needs no keep-alive."""
        opened = self("Session/OpenSession", ttlMs=HOUR * 1_000)
        return {field: opened[field] for field in ("sessionId", "sessionSecret")}

    def close(self) -> None:
        """Disconnect."""
        self._connection.close()


class Clients:
    """Each user's client for each interface. They bypass the balancer, which would share this interpreter."""

    def __init__(self, cluster: Deployment, users: dict[str, User], stack: contextlib.ExitStack) -> None:
        """Connect, until the stack is closed."""
        self._cluster, self._users = cluster, users
        self.python: dict[str, lockstep.Client] = {}
        self.gateway: dict[str, Gateway] = {}
        self.sqs: dict[str, Any] = {}
        for name, user in users.items():
            client = lockstep.connect(*cluster.endpoints, authority=cluster.ca, token=user.token, request_timeout=60)
            self.python[name] = stack.enter_context(client)
            self.gateway[name] = stack.enter_context(contextlib.closing(Gateway(cluster, user)))
            self.sqs[name] = boto3.client(
                "sqs",
                endpoint_url=f"https://{cluster.sqs_addresses[0]}",
                region_name=user.environment["AWS_REGION"],
                aws_access_key_id=user.environment["AWS_ACCESS_KEY_ID"],
                aws_secret_access_key=user.token,
                verify=str(cluster.ca),
                config=botocore.config.Config(proxies={}),
            )
            stack.callback(self.sqs[name].close)
        url = f"rediss://default:{cluster.admin.token}@{cluster.redis_addresses[0]}"
        self.redis = stack.enter_context(redis.from_url(url, ssl_ca_certs=str(cluster.ca), socket_timeout=PATIENCE))

    def ctl(self, user: str, *arguments: str, stdin: str = "", code: int = 0) -> str:
        """All that `lockstepctl` prints. It must end with this exit code."""
        access = [f"--endpoints={','.join(self._cluster.endpoints)}", f"--ca={self._cluster.ca}"]
        command = [str(program("lockstepctl")), *access, f"--token-file={self._users[user].token_file}", *arguments]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE, check=False)
        assert done.returncode == code, f"{arguments} ended with {done.returncode}: {done.stderr}"
        return done.stdout + done.stderr


def create(clients: Clients) -> None:
    """Make the queues and the namespace."""
    admin = clients.python["admin"]
    admin.queue("orders").create(min_backoff=HOUR, dead_letters_block_key=True, deletion_protection=True)
    for name in ("invoices", "ticks", "small"):
        admin.queue(name).create()
    admin.cache(NAMESPACE).create(one_shard=True, deletion_protection=True)
    clients.gateway["admin"]("Queue/Publish", queue="small", messages=[{"data": DATA_BASE64}] * 100)


def fill(clients: Clients, label: str, state: State) -> None:
    """Add a state to what the cluster holds."""
    admin, gateway = clients.python["admin"], clients.gateway["admin"]
    # Four messages have each key, so that a dead letter has some to hold back.
    keyed: Iterator[dict[str, Any]] = ({"key": f"{label}-{n // 1_000}-{n % 250}"} for n in range(state.messages))
    delayed: Iterator[dict[str, Any]] = ({"id": f"{label}-{n}", "delayMs": HOUR * 1_000} for n in range(state.delayed))
    # Not with a producer, whose work for each message would take minutes in all.
    for options in itertools.batched(itertools.chain(keyed, delayed), 1_000, strict=False):
        gateway("Queue/Publish", queue="orders", messages=[{"data": DATA_BASE64, **it} for it in options])
    for batch in itertools.batched(range(state.keys), 1_000, strict=False):
        clients.redis.mset({f"key-{n}": DATA for n in batch})
    put_schedules(admin, state.schedules, LEAP_DAY)
    session = gateway.open_session()
    for batch in itertools.batched(range(state.locks), 64, strict=False):
        gateway.acquire(session, *(f"{label}/{n}" for n in batch))
    # These come before the rules that match, both in the list and in the alphabet.
    others = [f"{('queue', 'cache', 'lock')[n % 3]} use another-{n}/*" for n in range(state.rules)]
    for name in [*RULES, *(f"other-{n}" for n in range(state.users))]:
        admin.admin().put_user(name, rules=others + RULES.get(name, []))


def put_schedules(client: lockstep.Client, count: int, cron: str) -> None:
    """Give the first schedules this expression."""
    with ThreadPoolExecutor(32) as threads:
        list(threads.map(lambda n: client.schedule(f"tick-{n}").put(DATA, cron=cron, queue="ticks"), range(count)))


@contextlib.contextmanager
def protected() -> Iterator[None]:
    """The block must be refused, because it deletes what is protected."""
    try:
        yield
    except (lockstep.RefusedError, botocore.exceptions.ClientError) as error:
        if "protect" not in str(error).lower():
            raise
    else:
        raise AssertionError("what is protected was deleted")


class Bench:
    """The calls that are timed on one state. Each `through_` method makes one round of them."""

    def __init__(self, clients: Clients, label: str, stack: contextlib.ExitStack) -> None:
        """Take the lock that fences the writes."""
        self.samples: Samples = defaultdict(list)
        self._clients, self._admin = clients, clients.gateway["admin"]
        self._names = (f"{label}-new-{n}" for n in itertools.count())
        self._session = clients.gateway["use"].open_session()
        lock = f"shop/{label}"
        self._fence = lockstep.Fence(lock, clients.gateway["use"].acquire(self._session, lock))
        self._producers = {
            user: stack.enter_context(clients.python[user].queue("orders").producer()) for user in ("use", "publish")
        }

    @contextlib.contextmanager
    def _timed(self, feature: str, interface: str) -> Iterator[None]:
        began = time.perf_counter()
        yield
        self.samples[feature, interface].append(time.perf_counter() - began)

    def _stopwatch(self, interface: str) -> Callable[[str], contextlib.AbstractContextManager[None]]:
        return lambda feature: self._timed(feature, interface)

    def _delay_one(self) -> str:
        message = {"data": DATA_BASE64, "id": next(self._names), "delayMs": HOUR * 1_000}
        self._admin("Queue/Publish", queue="orders", messages=[message])
        return str(message["id"])

    def _reject_one(self) -> None:
        self._admin.settle("orders", self._admin.receive("orders"), reject={})

    def _another_cron(self) -> str:
        """An expression that no put had before, because a put that changes nothing may be cheaper."""
        hour, minute = divmod(int(next(self._names).rpartition("-")[2]), 60)
        return f"{minute} {hour} 29 2 *"

    def through_python(self) -> None:
        """The Python client, over gRPC. It has no calls for diagnostics or backups."""
        timed, clients = self._stopwatch("python"), self._clients.python
        for user, producer in self._producers.items():
            with timed(f"publish_as_{user}"):
                producer.publish(lockstep.Message(DATA, key=next(self._names)))
        for user in ("use", "consume"):
            # With its opening, because an open consumer has its message before the program asks. Without its closing.
            with contextlib.ExitStack() as stack, timed(f"consume_as_{user}"):
                next(iter(stack.enter_context(clients[user].queue("orders").consumer(1)))).ack()
        with clients["use"].queue("orders").consumer(1) as consumer:
            deliveries = iter(consumer)
            for feature, settle in (("ack", lockstep.Delivery.ack), ("nack_with_backoff", lockstep.Delivery.nack)):
                delivery = next(deliveries)
                with timed(feature):
                    settle(delivery)
            delivery = next(deliveries)
            delivery.set_follow_up("invoices", DATA)
            with clients["use"].queue("invoices").consumer(1) as invoices:
                with timed("follow_up_arrives"):
                    with timed("ack_with_follow_up"):
                        delivery.ack()
                    follow_up = invoices.receive(PATIENCE)
                assert follow_up
                follow_up.ack()
        delayed = self._delay_one()
        with timed("cancel"):
            assert clients["publish"].queue("orders").cancel_delayed(delayed)
        with timed("deliverable"):
            assert clients["consume"].queue("orders").depth().deliverable
        self._reject_one()
        with timed("redrive"):
            assert clients["redrive"].queue("orders").redrive().messages == 1
        with timed("schedule_put"):
            clients["admin"].schedule("tick-0").put(DATA, cron=self._another_cron(), queue="ticks")
        with timed("cron_run"):
            run = clients["use"].job(f"shop/{next(self._names)}", cron="@daily", time_zone="Europe/Berlin").due()
            assert run
            run.complete()
        cache = clients["use"].cache(NAMESPACE)
        for suffix, fence in (("", None), ("_fenced", self._fence)):
            with timed(f"put{suffix}"):
                assert cache.put("key-0", DATA, fence=fence)
            transaction = lockstep.Transaction().put("key-1", DATA).put("key-2", DATA)
            with timed(f"transact{suffix}"):
                assert cache.transact(transaction.fence(fence) if fence else transaction)
        with timed("refused_queue_deletion"), protected():
            clients["admin"].queue("orders").delete()
        with timed("refused_namespace_deletion"), protected():
            clients["admin"].cache(NAMESPACE).delete_namespace()

    def through_gateway(self) -> None:
        """The JSON gateway. It has no streams, and so no backups."""
        timed, users, admin = self._stopwatch("gateway"), self._clients.gateway, self._admin
        use = users["use"]
        for user in ("use", "publish"):
            with timed(f"publish_as_{user}"):
                users[user]("Queue/Publish", queue="orders", messages=[{"data": DATA_BASE64, "key": next(self._names)}])
        for user in ("use", "consume"):
            with timed(f"consume_as_{user}"):
                users[user].settle("orders", users[user].receive("orders"), ack={})
        for feature, verdict in (("ack", {"ack": {}}), ("nack_with_backoff", {"nack": {"backoff": True}})):
            deliveries = use.receive("orders")
            with timed(feature):
                use.settle("orders", deliveries, **verdict)
        deliveries = use.receive("orders")
        with timed("follow_up_arrives"):
            with timed("ack_with_follow_up"):
                use.settle("orders", deliveries, followUp={"queue": "invoices", "message": {"data": DATA_BASE64}})
            deliveries = use.receive("invoices")
        use.settle("invoices", deliveries, ack={})
        delayed = self._delay_one()
        with timed("cancel"):
            assert users["publish"]("Queue/CancelDelayed", queue="orders", id=delayed)["cancelled"]
        with timed("deliverable"):
            partitions = users["consume"]("Queue/GetQueue", name="orders")["partitions"]
            assert any(int(it["deliverable"]) for it in partitions)
        self._reject_one()
        with timed("redrive"):
            assert users["redrive"]("Queue/Redrive", queue="orders")["messages"] == "1"
        spec = {"cron": self._another_cron(), "queue": "ticks", "message": {"data": DATA_BASE64}}
        with timed("schedule_put"):
            admin("Schedule/PutSchedule", name="tick-0", spec=spec)
        with timed("cron_run"):
            name = f"shop/{next(self._names)}"
            held = {"name": name, "token": use.acquire(self._session, name)}
            run = use("Lock/BeginRun", cron="@daily", timeZone="Europe/Berlin", **held, **self._session)
            use("Lock/CompleteRun", startMs=run["startMs"], **held, **self._session)
            use("Lock/Release", operation=held, **self._session)
        puts = [{"key": key, "put": {"value": DATA_BASE64}} for key in ("a2V5LTE=", "a2V5LTI=")]
        for suffix, fence in (("", None), ("_fenced", {"lock": self._fence.name, "token": self._fence.token})):
            with timed(f"put{suffix}"):
                use("Cache/Put", namespace=NAMESPACE, key="a2V5LTA=", value=DATA_BASE64, fence=fence)
            with timed(f"transact{suffix}"):
                assert use("Cache/Transact", namespace=NAMESPACE, operations=puts, fence=fence)["committed"]
        with timed("refused_queue_deletion"):
            admin("Queue/DeleteQueue", "DELETION_PROTECTED", name="orders")
        with timed("refused_namespace_deletion"):
            admin("Cache/DeleteNamespace", "DELETION_PROTECTED", name=NAMESPACE)
        for feature, method in (("slow", "ListSlowRequests"), ("hottest", "ListHottest")):
            with timed(feature):
                assert not admin(f"Diagnostics/{method}").get("unansweredNodes")
        with timed("largest_queues"):
            assert admin("Diagnostics/ListLargest", kinds=["KIND_QUEUE"])["items"][0]["name"] == "orders"

    def through_cli(self) -> None:
        """`lockstepctl`. Each time includes a process and a TLS handshake, which are all that `whoami` costs."""
        timed, ctl = self._stopwatch("cli"), self._clients.ctl
        with timed("whoami"):
            ctl("use", "whoami")
        for user in ("use", "publish"):
            with timed(f"publish_as_{user}"):
                ctl(user, "queue", "publish", "orders", f"--key={next(self._names)}", stdin=DATA)
        for user in ("use", "consume"):
            with timed(f"consume_as_{user}"):
                assert DATA in ctl(user, "queue", "consume", "orders", "--count=1")
        with timed("nack_with_backoff"):
            ctl("use", "queue", "consume", "orders", "--count=1", "--exec=false", code=1)
        delayed = self._delay_one()
        with timed("cancel"):
            ctl("publish", "queue", "cancel", "orders", f"--id={delayed}")
        with timed("deliverable"):
            assert "deliverable" in ctl("consume", "queue", "describe", "orders", "--output=json")
        self._reject_one()
        with timed("redrive"):
            ctl("redrive", "queue", "redrive", "orders")
        with timed("schedule_put"):
            ctl("admin", "schedule", "put", "tick-0", f"--cron={self._another_cron()}", "--queue=ticks")
        job = [f"shop/{next(self._names)}", "--cron=@daily", "--time-zone=Europe/Berlin", "--once"]
        with timed("cron_run"):
            assert DATA in ctl("use", "job", "run", *job, "--", "echo", DATA)
        for suffix, fence in (("", []), ("_fenced", ["--fence", self._fence.name, str(self._fence.token)])):
            with timed(f"put{suffix}"):
                ctl("use", "cache", "put", *fence, NAMESPACE, "key-0", DATA)
            with timed(f"transact{suffix}"):
                ctl("use", "cache", "transact", *fence, NAMESPACE, "put", "key-1", DATA, "put", "key-2", DATA)
        with timed("refused_queue_deletion"):
            assert "protect" in ctl("admin", "queue", "rm", "orders", code=1)
        with timed("refused_namespace_deletion"):
            assert "protect" in ctl("admin", "cache", "ns", "rm", NAMESPACE, code=1)
        with timed("slow"):
            ctl("admin", "slow")

    def through_sqs(self) -> None:
        """The SQS port, with boto3."""
        timed, users = self._stopwatch("sqs"), self._clients.sqs
        queue = {"QueueUrl": users["use"].get_queue_url(QueueName="orders")["QueueUrl"]}

        def receive(user: str) -> str:
            return str(users[user].receive_message(**queue, WaitTimeSeconds=20)["Messages"][0]["ReceiptHandle"])

        for user in ("use", "publish"):
            with timed(f"publish_as_{user}"):
                users[user].send_message(**queue, MessageBody=DATA)
        for user in ("use", "consume"):
            with timed(f"consume_as_{user}"):
                users[user].delete_message(**queue, ReceiptHandle=receive(user))
        handle = receive("use")
        with timed("nack_with_backoff"):
            users["use"].change_message_visibility(**queue, ReceiptHandle=handle, VisibilityTimeout=0)
        with timed("refused_queue_deletion"), protected():
            users["admin"].delete_queue(**queue)

    def through_redis(self) -> None:
        """The Redis port, with redis-py."""
        timed, client = self._stopwatch("redis"), self._clients.redis
        # A slow script, so that the log has an entry in every state.
        client.eval("local began = os.clock() while os.clock() - began < 0.02 do end", 0)
        with timed("slow"):
            assert client.slowlog_get()
        with timed("commandstats"):
            assert "cmdstat_mset" in client.info("commandstats")

    def schedules(self, feature: str, count: int, period: int, times: int) -> None:
        """How late a waiting consumer has all messages of a time, at which `count` schedules are due."""
        client, arrived = self._clients.python["admin"], Counter[int]()
        put_schedules(client, count, f"*/{period} * * * * *")
        # Not all schedules have the times before this one.
        began = time.time()
        while len(self.samples[feature, "gateway"]) < times:
            assert time.time() < began + PATIENCE, f"messages of each time, of {count}: {arrived}"
            deliveries = self._admin.receive("ticks", 1_000)
            now = time.time()
            for delivery in deliveries:
                due_ms = int(delivery["message"]["headers"]["lockstep-scheduled-ms"])
                arrived[due_ms] += 1
                if arrived[due_ms] == count and due_ms / 1_000 > began:
                    self.samples[feature, "gateway"].append(now - due_ms / 1_000)
            self._admin.settle("ticks", deliveries, ack={})
        put_schedules(client, count, LEAP_DAY)

    def scans(self, backup: Path, rounds: int, keys: int) -> None:
        """What takes seconds on a large state."""
        timed, ctl, client = self._stopwatch("cli"), self._clients.ctl, self._clients.python["admin"]
        for _ in range(rounds):
            with self._timed("largest", "gateway"):
                largest = self._admin("Diagnostics/ListLargest")
            if largest.get("partial"):
                print("the time was too short to look at every key", flush=True)
            with timed("top"):
                assert "orders" in ctl("admin", "top")
        # After the gateway's calls, because its connection may not be idle for as long as this can take.
        with timed("backup"):
            ctl("admin", "backup", "save", str(backup))
        for _ in range(rounds):
            name = next(self._names)
            with timed("restore_small_queue"):
                ctl("admin", "backup", "restore", str(backup), f"--queue=small={name}")
            assert client.queue(name).depth().ready == 100
        # Once and last, because the copy doubles the keys. It ends with a fixed wait for the cache's leases.
        name = next(self._names)
        with timed("restore_namespace"):
            ctl("admin", "backup", "restore", str(backup), f"--namespace={NAMESPACE}={name}")
        assert client.cache(name).get(f"key-{keys - 1}")


def measure(cluster: Deployment, users: dict[str, User], state: State, rounds: int) -> Samples:
    """Grow the cluster by a state, and time everything."""
    label, began = "small" if state is SMALL else "large", time.monotonic()
    with contextlib.ExitStack() as stack:
        clients = Clients(cluster, users, stack)
        if state is SMALL:
            create(clients)
        fill(clients, label, state)
    print(f"{label}: {state}, filled in {time.monotonic() - began:.0f} s", flush=True)
    # New connections, because a node closes those that were idle for as long as filling can take.
    with contextlib.ExitStack() as stack:
        clients = Clients(cluster, users, stack)
        bench, few = Bench(clients, label, stack), max(1, rounds // 5)
        orders = clients.python["admin"].queue("orders")
        delayed = orders.depth().delayed
        # The interfaces take turns, so that a snapshot in the background spoils few samples of each.
        for _ in range(rounds):
            bench.through_python()
            bench.through_gateway()
            bench.through_cli()
            bench.through_sqs()
            bench.through_redis()
        nacks = sum(len(it) for (feature, _), it in bench.samples.items() if feature == "nack_with_backoff")
        until("each nack has its backoff", lambda: orders.depth().delayed == delayed + nacks)
        bench.schedules("schedule_late", 1, period=1, times=few + 2)
        bench.schedules("schedules_last_late", state.schedules, period=few + 1, times=few)
        bench.scans(cluster.directory / f"{label}.backup", few, state.keys)
    return bench.samples


def report(small: Samples, large: Samples) -> None:
    """Print the medians as a table, and then as figures."""
    medians = {key: [statistics.median(it[key]) * 1_000 for it in (small, large)] for key in small}
    features, interfaces = (dict.fromkeys(names) for names in zip(*medians, strict=True))
    cells = {key: "{:.1f} / {:.1f}".format(*pair) for key, pair in medians.items()}
    print(f"\n{'ms, small / large':26}", *(f"{it:>16}" for it in interfaces))
    for feature in features:
        print(f"{feature:26}", *(f"{cells.get((feature, it), '-'):>16}" for it in interfaces))
    print()
    for (feature, interface), (before, after) in medians.items():
        name, growth = f"features_{feature}_{interface}", after / before
        goal = "" if feature in GROWING else f" goal <= {GOAL_GROWTH} {'met' if growth <= GOAL_GROWTH else 'short'}"
        print(f"figure {name}_large {after:.2f} ms\nfigure {name}_growth {growth:.2f} x{goal}")


def main() -> None:
    """Run on one cluster, whose logs are kept after a failure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="three rounds, and a fiftieth of the messages and keys")
    large, rounds = (QUICK, 3) if parser.parse_args().quick else (LARGE, 15)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="lockstep-features-"))
    print(f"logs in {directory}", flush=True)
    with contextlib.ExitStack() as stack:
        stack.callback(remove_data, directory)
        cluster = Deployment(directory)
        stack.callback(cluster.stop)
        users = {"admin": cluster.admin} | {name: cluster.user(name, *rules) for name, rules in RULES.items()}
        samples = [measure(cluster, users, state, rounds) for state in (SMALL, large)]
    shutil.rmtree(directory)
    report(*samples)


def remove_data(directory: Path) -> None:
    """Leave only the logs: the rest takes gigabytes."""
    for entry in directory.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry)
        elif entry.suffix != ".log":
            entry.unlink()


if __name__ == "__main__":
    main()
