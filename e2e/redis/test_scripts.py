"""A script stays loaded for all connections, and a missing one never leaves a transaction half done."""

import hashlib
import json

import pytest
from cluster import Cluster, until

from wire import Wire, Word


def sha(source: str) -> str:
    return hashlib.sha1(source.encode(), usedforsecurity=False).hexdigest()


def change_leader(cluster: Cluster) -> None:
    def leader() -> str | None:
        status = json.loads(cluster.ctl("status", "-o", "json"))
        names = {node["node_id"]: node["name"] for node in status["nodes"]}
        return names.get(status["shards"][-1]["leader"])

    before = until("the shard has a leader", leader)
    # A transfer lasts. If all nodes avoided leadership, the shard could come straight back.
    for node in json.loads(cluster.ctl("status", "-o", "json"))["nodes"]:
        if node["name"] != before:
            cluster.ctl("node", "activate", node["name"])
    cluster.ctl("leader", "transfer", before)
    until("the leader has changed", lambda: leader() not in {before, None})


@pytest.mark.parametrize("load", [["SCRIPT", "LOAD"], ["EVAL"]], ids=["load", "eval"])
def test_a_transaction_stays_whole_after_a_change_of_leader(
    cluster: Cluster, wires: list[Wire], load: list[str]
) -> None:
    source = f"if KEYS[1] then return redis.call('decr', KEYS[1]) end -- {load}"
    wires[0](*load, source, *([0] if load == ["EVAL"] else []))
    debit = ["EVALSHA", sha(source), 1, "from"]
    for turn in range(1, 4):
        change_leader(cluster)
        until("the new leader serves", lambda: wires[0]("SET", "probe", 1) == "+OK")
        replies = wires[0].pipeline([["MULTI"], debit, debit, ["INCRBY", "to", 2], ["EXEC"]])
        assert replies[-1] == [1 - 2 * turn, -2 * turn, 2 * turn]


def test_a_script_follows_its_connection_until_it_is_flushed(wires: list[Wire]) -> None:
    wire, name = wires[0], wires[0]("SCRIPT", "LOAD", "return redis.call('incr', 'runs') and 7")
    assert wire.pipeline([["SELECT", 2], ["EVALSHA", name, 0]]) == ["+OK", 7]
    assert wire.pipeline([["RESET"], ["SELECT", 3], ["EVALSHA", name, 0]]) == ["+RESET", "+OK", 7]
    assert "read-only" in wire("EVALSHA_RO", name, 0)
    assert wire.pipeline([["SCRIPT", "FLUSH"], ["EVALSHA", name, 0]])[1].startswith("-NOSCRIPT")


def test_a_connection_whose_script_was_dropped_ends_before_its_transaction(cluster: Cluster, wires: list[Wire]) -> None:
    name = wires[0]("SCRIPT", "LOAD", "return 'dropped'")
    neighbor = Wire(cluster.redis_addresses[0])
    for number in range(140):
        neighbor("SCRIPT", "LOAD", f"return {number} --" + "x" * 127_000)
    replies = wires[0].pipeline([["MULTI"], ["EVALSHA", name, 0], ["SET", "half", 1], ["EXEC"]])
    assert "connect again" in replies[-1]
    assert wires[0].read() is None
    assert wires[1]("EXISTS", "half") == 0


def test_a_script_is_known_on_every_node_and_database_under_any_leader(cluster: Cluster, wires: list[Wire]) -> None:
    name = wires[0]("SCRIPT", "LOAD", "return 'shared'")
    change_leader(cluster)
    for wire in wires[1:]:
        wire("SELECT", 2)
        until("the node has the script", lambda wire=wire: wire("SCRIPT", "EXISTS", name, "x") == [1, 0])
        assert wire.pipeline([["MULTI"], ["EVALSHA", name, 0], ["EXEC"]])[-1] == [b"shared"]
    wires[1]("SCRIPT", "FLUSH")
    until("the flush has spread", lambda: str(wires[0]("EVALSHA", name, 0)).startswith("-NOSCRIPT"))


def test_a_transaction_with_an_unknown_script_runs_no_command(wires: list[Wire]) -> None:
    assert wires[0]("SCRIPT", "LOAD", "return (").startswith("-ERR Error compiling")
    transaction = [["MULTI"], ["INCR", "n"], ["EVALSHA", sha("return ("), 0], ["EXEC"]]
    first, *_, refusal, last = wires[0].pipeline([["INCR", "n"], *transaction, ["INCR", "n"]])
    assert (first, refusal[:9], last) == (1, "-NOSCRIPT", 2)


@pytest.mark.parametrize(
    "command",
    [
        "ZUNION 1 z AGGREGATE COUNT",
        "XADD s IDMP producer 1 * f v",
        "XADD s MAXLEN 1 IDMPAUTO producer * f v",
        "XREADGROUP GROUP g c CLAIM 10 STREAMS s >",
    ],
)
def test_an_option_of_a_newer_redis_is_refused_by_name_and_undoes_its_script_or_transaction(
    wires: list[Wire], command: str
) -> None:
    refusal = wires[0](*command.split())
    assert f" {refusal.partition('Lockstep does not serve the option ')[2]} " in f"{command} "
    script = "redis.call('HSET', 'h', 'f', 1) redis.pcall(unpack(ARGV)) return 'went on'"
    assert refusal[1:] in wires[0]("EVAL", script, 0, *command.split())
    assert wires[0].pipeline([["MULTI"], ["SET", "k", 1], command.split(), ["EXEC"]])[-1] == refusal
    assert wires[0]("DBSIZE") == 0


@pytest.mark.parametrize("command", [["XNACK", "s", "g"], ["INCREX", "n"], ["JSON.SET", "j", "$", 1]])
def test_a_command_of_a_newer_redis_or_a_module_undoes_its_script(wires: list[Wire], command: list[Word]) -> None:
    assert wires[0](*command).startswith(f"-ERR unknown command '{command[0]!s}': Lockstep")
    script = "redis.call('HSET', 'h', 'f', 1) redis.pcall(unpack(ARGV)) return 'went on'"
    assert "Unknown Redis command" in wires[0]("EVAL", script, 0, *command)
    assert wires[0]("DBSIZE") == 0
