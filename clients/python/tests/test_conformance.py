"""The cases that every client passes; clients/conformance/README.md explains them."""

import asyncio
import json
import signal
from pathlib import Path
from typing import Any

import pytest
from cluster import NODES, Cluster
from operations import Operations

from lockstep import RefusedError, SessionLostError, aio

CASES = {
    f"{file.stem}: {name}": steps
    for file in sorted((Path(__file__).parents[2] / "conformance").glob("*.json"))
    for name, steps in json.loads(file.read_text(encoding="utf-8")).items()
}
assert CASES, "no cases were found"
# In seconds: several elections on a busy machine.
REQUEST_LIMIT, STEP_LIMIT = 20, 45
POLL = 0.02
NO_ARGUMENTS = {"do", "as", "on", "expect", "error", "until", "times", "task"}
SPANS = {"wait_ms": "timeout"} | {
    f"{option}_ms": option for option in ("max_hold", "min_backoff", "max_backoff", "attempt_timeout")
}

Step = dict[str, Any]


class Run:
    def __init__(self, cluster: Cluster, operations: Operations) -> None:
        self.cluster = cluster
        self.operations = operations
        self.tasks: dict[str, asyncio.Task[Any]] = {}
        self.repairs: dict[int, str] = {}

    async def steps(self, steps: list[Step], node: int | None = None) -> None:
        for step in steps:
            print(node, step)  # shown after a failure
            if step["do"] == "each_node":
                for at in range(NODES):
                    await self.steps(step["steps"], at)
            elif step["do"] in ("kill", "start", "pause", "resume"):
                await asyncio.to_thread(self.fault, step["do"], step.get("node", node))
            elif "task" in step:
                self.tasks[step["task"]] = asyncio.create_task(self.outcome(step))
            else:
                await asyncio.wait_for(self.check(step), STEP_LIMIT)

    def fault(self, what: str, node: int) -> None:
        if what == "kill":
            self.cluster.kill(node)
            self.repairs[node] = "start"
        elif what == "pause":
            self.cluster.signal(node, signal.SIGSTOP)
            self.repairs[node] = "resume"
        else:
            assert self.repairs.pop(node) == what
            if what == "start":
                self.cluster.start(node)
            else:
                self.cluster.signal(node, signal.SIGCONT)
        if not self.repairs:
            self.cluster.wait_ready()

    async def check(self, step: Step) -> None:
        if step["do"] == "cancel":
            assert self.tasks[step["on"]].cancel()
            await asyncio.wait([self.tasks.pop(step["on"])])
        elif "until" in step:
            while await self.outcome(step) != step["until"]:  # noqa: ASYNC110 - no event tells
                await asyncio.sleep(POLL)
        else:
            found = await (self.tasks.pop(step["on"]) if step["do"] == "join" else self.outcome(step))
            assert found == ({"error": step["error"]} if "error" in step else step.get("expect"))

    async def outcome(self, step: Step) -> Any:
        made = self.operations.made
        subject = [made[step["on"]]] if "on" in step else []
        arguments = {name: value for name, value in step.items() if name not in NO_ARGUMENTS}
        if "as" in step:
            arguments["label"] = step["as"]
        if "name" in step:
            arguments["name"] = f"{self.operations.scope}/{step['name']}"
        for span, option in SPANS.items():
            if span in step:
                arguments[option] = arguments.pop(span) / 1000
        if "fence" in step:
            arguments["fence"] = made[step["fence"]]
        try:
            for _ in range(step.get("times", 1)):
                result = await getattr(self.operations, step["do"])(*subject, **arguments)
        except RefusedError as error:
            return {"error": error.reason}
        except SessionLostError:
            return {"error": "SESSION_LOST"}
        return result


@pytest.mark.parametrize("case", CASES)
async def test_conformance(cluster: Cluster, name: str, case: str) -> None:
    async with aio.connect(*cluster.endpoints, request_timeout=REQUEST_LIMIT) as client:
        run = Run(cluster, Operations(client, name, await client.queue(name).producer()))
        try:
            await run.steps(CASES[case])
            assert not run.tasks
        finally:
            for node, repair in list(run.repairs.items()):
                run.fault(repair, node)
