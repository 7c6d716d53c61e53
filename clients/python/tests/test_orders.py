"""The order system of examples/python/orders, while workers and nodes fail. `ORDERS` sets the number of orders."""

import contextlib
import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

from cluster import NODES, program, until
from deployment import Deployment
from programs import EXAMPLES, Program, killed, options_of

import lockstep

ORDERS = int(os.environ.get("ORDERS", "280"))
CUSTOMERS, TRUCKS = 50, 10
# Each part of the orders meets one failure: of the leader of one partition after another, and then of all nodes.
PARTS = NODES + 1
FAULTS = {"pay": {"hang", "reject", "death", "error"}, "ship": {"stall", "reject", "death", "error"}}


def order_of(number: int) -> dict[str, Any]:
    customer = number % CUSTOMERS
    previous = number - CUSTOMERS if number >= CUSTOMERS else None
    price, truck = 1 + number % 97, customer % TRUCKS
    return {"id": number, "customer": f"c{customer}", "price": price, "truck": truck, "previous": previous}


class System:
    """The programs, each as its own user. It restarts workers that die, and redrives dead letters, as people would."""

    def __init__(self, deployment: Deployment, stack: contextlib.ExitStack) -> None:
        self.deployment, self._stack = deployment, stack
        path = f"{program('lockstepctl').parent}{os.pathsep}{os.environ['PATH']}"
        environment = os.environ | deployment.admin.environment | {"PATH": path, "REPORT_CRON": "* * * * * *"}
        subprocess.run([EXAMPLES / "python/orders/setup.sh"], cwd=deployment.directory, env=environment, check=True)
        options = options_of(deployment, deployment.admin)
        self.admin = stack.enter_context(lockstep.connect(deployment.endpoint, **options))
        options["token_file"] = deployment.directory / "support.token"
        self._support = stack.enter_context(lockstep.connect(deployment.endpoint, **options))
        self._started: list[tuple[str, Program]] = []
        self._workers = [(name, self._start(name)) for name in ("pay", "pay", "ship", "ship")]
        self.shop, self.report = self._start("shop"), self._start("report")
        self.redriven = 0

    def said(self, name: str, pattern: str) -> list[str]:
        return [line for its_name, it in self._started if its_name == name for line in it.said(pattern)]

    def await_shipped(self, count: int) -> None:
        """Fail only if a minute passes without progress."""
        shipped = self._shipped()
        while shipped < count:
            shipped = until(f"more than {shipped} orders are shipped", self._progress_from(shipped))

    def _progress_from(self, before: int) -> Callable[[], int]:
        def look() -> int:
            time.sleep(0.1)  # the programs need the cores
            self._tend()
            return now if (now := self._shipped()) > before else 0

        return look

    def _shipped(self) -> int:
        return self.admin.queue("parcels").describe().totals.acknowledged

    def _tend(self) -> None:
        self._workers = [(name, it if it.process.poll() is None else self._start(name)) for name, it in self._workers]
        for queue in map(self._support.queue, ("orders", "parcels")):
            found = queue.describe()
            # Late enough for the customer's next order to pass the dead letter, if it could.
            if found.depth.dead and found.totals.acknowledged >= CUSTOMERS + 15:
                self.redriven += queue.redrive().messages

    def _start(self, name: str) -> Program:
        directory = self.deployment.directory
        environment = {
            "LOCKSTEP_ENDPOINTS": ",".join(self.deployment.endpoints),
            "LOCKSTEP_CA": str(self.deployment.ca),
            "LOCKSTEP_TOKEN_FILE": str(directory / f"{name}.token"),
        }
        wrapper = [str(Path(__file__).with_name("faulty_worker.py"))] if name in FAULTS else []
        started = Program(environment, directory / f"{name}-{len(self._started)}.log", *wrapper, f"orders/{name}.py")
        self._started.append((name, self._stack.enter_context(started)))
        return started


@contextlib.contextmanager
def running(directory: Path) -> Iterator[System]:
    with contextlib.ExitStack() as stack:
        deployment = Deployment(directory)
        stack.callback(deployment.stop)
        yield System(deployment, stack)


def leader_of_orders(system: System, partition: int) -> int:
    """The number in its name, from 1; 0 during an election."""
    shard = system.admin.queue("orders").describe().partitions[partition].shard
    status = system.admin.admin().status()
    leader = next(it.leader for it in status.shards if it.shard == shard)
    return next((int(node.name.removeprefix("node-")) for node in status.nodes if node.id == leader), 0)


def run_through_failures(system: System, orders: list[dict[str, Any]]) -> None:
    deployment, size = system.deployment, len(orders) // PARTS
    for part in range(PARTS):
        lines = "".join(json.dumps(order) + "\n" for order in orders[part * size : (part + 1) * size])
        (batch := deployment.directory / f"part-{part}").write_text(lines)
        # The shop takes them at its own pace, also during the failure.
        with subprocess.Popen(["cat", batch], stdout=system.shop.process.stdin) as feeding:
            try:
                system.await_shipped(part * size + size // 4)
                if part < NODES:
                    with killed(deployment, until("it has a leader", lambda at=part: leader_of_orders(system, at)) - 1):
                        system.await_shipped(part * size + size * 3 // 4)
                else:
                    restart(deployment)
                    system.await_shipped(len(orders))
                feeding.wait(60)
            finally:
                feeding.kill()


def restart(deployment: Deployment) -> None:
    for step in (deployment.kill, deployment.start):
        for node in range(NODES):
            step(node)
    deployment.wait_ready()


def violations_of(system: System, orders: list[dict[str, Any]]) -> dict[str, int]:
    shop = system.admin.cache("shop")
    due: Counter[str] = Counter()
    for order in orders:
        due.update({f"spent/{order['customer']}": order["price"], "revenue": order["price"]})
    booked = {key: entry and int(entry.value) for key, entry in zip(due, shop.get_many(due), strict=True)}
    loaded = [number for row in shop.scan("trucks/") for number in json.loads(row.value)]
    by_customer = [[number for number in loaded if number % CUSTOMERS == customer] for customer in range(CUSTOMERS)]
    times = sorted(set(map(datetime.fromisoformat, system.report.said(r"report of (\S+) .*"))))
    return {
        "wrong_balances": sum(booked[key] != due[key] for key in due),
        "paid_out_of_order": len(system.said("pay", "overtaken .*")),
        "wrong_follow_ups": abs(system.admin.queue("parcels").describe().totals.published - len(orders)),
        "not_shipped": len({order["id"] for order in orders} - set(loaded)),
        "shipped_twice": len(loaded) - len(set(loaded)),
        "shipped_out_of_order": sum(early > late for numbers in by_customer for early, late in pairwise(numbers)),
        "reports_missed": sum((late - early).total_seconds() != 1 for early, late in pairwise(times)),
        "reports_doubled": system.admin.queue("reports").describe().totals.acknowledged - len(times),
    }


def drain(system: System) -> None:
    system.admin.schedule("nightly-report").pause()
    for queue in map(system.admin.queue, ("orders", "parcels", "reports")):
        until(f"{queue.name} is empty", lambda queue=queue: queue.depth() == lockstep.Depth(0, 0, 0, 0))
    system.report.process.terminate()
    assert system.report.process.wait(60) == 0


def test_each_order_is_paid_and_shipped_once_and_in_order(tmp_path: Path) -> None:
    orders = [order_of(number) for number in range(ORDERS // PARTS * PARTS)]
    with running(tmp_path) as system:
        run_through_failures(system, orders)
        drain(system)
        violations = violations_of(system, orders)
        failed = sum(system.admin.queue(name).describe().totals.failed for name in ("orders", "parcels"))
    faults = {name: Counter(system.said(name, r"fault (\w+)")) for name in FAULTS}
    counts = {
        "placed": len(orders),
        "leaders_killed": NODES,
        "cluster_restarts": 1,
        "worker_deaths": sum(it["death"] for it in faults.values()),
        "failed_attempts": failed,
        "redriven": system.redriven,
        "reports": len(system.report.said("report of .*")),
    }
    for name, count in counts.items():
        print(f"figure orders_{name} {count} count")
    for name, count in violations.items():
        print(f"figure orders_{name} {count} count goal = 0 {'short' if count else 'met'}")
    assert violations == dict.fromkeys(violations, 0)
    assert {name: set(met) for name, met in faults.items()} == FAULTS
    assert counts["reports"] > 1
