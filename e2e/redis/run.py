"""Runs the tests of the Redis port: run.py DIRECTORY [SUITE...], where `prepare` has filled the directory.

The suite `tcl:UNIT` is one of Redis's files, such as `tcl:type/list`. `tcl:UNIT:PATTERN` selects tests by name.

Invariant: a test of an outside suite may fail only if expected-failures.txt gives a reason, and never by a node's
panic. Tests that need a command which Lockstep refuses by name are left out, so each suite also has a least number of
passes.
"""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

from cluster import NodePanicError
from deployment import Deployment, User

import database

HERE = Path(__file__).resolve().parent
WORK = Path(sys.argv[1]).resolve()
# Seconds for one program, on a slow machine.
LIMIT = 900
TCL_UNITS = (
    "type/string type/incr type/hash type/hash-field-expire expire keyspace scan multi scripting protocol hyperloglog"
)
TCL_COLLECTION_UNITS = "type/list type/set type/zset sort pubsub bitops bitfield"
TCL_STREAM_UNITS = "type/stream type/stream-cgroups"
TCL_TAGS = "-needs:debug -needs:repl -needs:config-maxmemory -needs:config-resetstat -needs:save -large-memory"
# These send tens of thousands of commands, one at a time. Three nodes would take minutes, so they get a single one.
TCL_BULK_UNITS = "type/string type/hash"
TCL_BULK = "/^(SETNX against expired volatile key|Hash fuzzing|Stress test the hash)"
# These need Redis's settings for memory and its table of tracked keys, that a script which reads nothing is not
# tracked, or a target of REDIRECT that has not subscribed. Their failure would hang, or leave replies behind.
TCL_TRACKING_SKIPPED = "/(only occurs for scripts|eviction|able to evacuate|basic redirect invalidation)"
# These send thousands too, or test randomness and so fail by chance. They are left to `tcl-full`, with those that Redis
# itself tags as slow.
TCL_LONG = (
    "/^([SZ]DIFF fuzzing|(SET)?BIT.* fuzz|Mass RPOP|LINDEX (consistency|random)|ZSET skiplist order consistency"
    "|.RAND(MEMBER|FIELD) (histogram|with <count> -)|.*SCAN (regression test|scores)|XDEL fuzz|XRANGE fuzz"
    "|HyperLogLog(s are promote| sparse encoding stress)|Fuzzing dense/sparse|PFCOUNT multiple-keys"
    "|PFMERGE results with simd|Verify Lua performs GC|Active Expire - deletes hash|Test HGETALL not return expired)"
)
CLIENT_ONLY = "PubSubWorker PubSubDeadlock PubSubAutoReconnect PubSubMetrics PubSubTimeout PubSubBlocking Cluster Base"

# By the name of a test: "passed", "failed: " and why, "skipped: " and why, or LEFT_OUT.
Outcomes = dict[str, str]
# An outside suite skips the test by itself, or it needs a command that Lockstep refuses by name.
LEFT_OUT = "left out"


def on_own_cluster(suite: Callable[[Path, Deployment, User], Outcomes], scratch: Path, nodes: int = 3) -> Outcomes:
    """Run an outside suite on a cluster of its own, because suites flush it."""
    cluster = Deployment(scratch, {"SHARDS": "1"}, nodes)
    panic = {}
    try:
        # One of redis-py's tests selects database 9.
        outcomes = suite(scratch, cluster, database.create(cluster, 0, 9))
    finally:
        try:
            cluster.stop()
        except NodePanicError as error:
            # Printed here, because an error of the suite would hide it.
            say(str(error))
            panic = {"a node": "failed: it panicked"}
    return outcomes | panic


def output(command: list[str | Path], directory: Path, **variables: str) -> str:
    """What a program prints, whether or not it succeeds."""
    # redis-py would load all public CAs for each connection.
    variables["SSL_CERT_FILE"] = os.devnull
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "errors": "replace"}
    return subprocess.run(
        command, cwd=directory, env=os.environ | variables, check=False, timeout=LIMIT, **options
    ).stdout


def own(scratch: Path) -> Outcomes:
    """The tests in this folder."""
    report = scratch / "report.xml"
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--timeout=300", f"--junitxml={report}"]
    output([*command, f"--basetemp={scratch / 'tests'}"], HERE)
    outcomes = {}
    for case in ElementTree.parse(report).iter("testcase"):
        problems = [part.text for part in case if part.tag in {"failure", "error"}]
        outcome = "passed" if (skip := case.find("skipped")) is None else f"skipped: {skip.get('message')}"
        outcomes[case.attrib["name"]] = f"failed: {problems[0]}" if problems else outcome
    return outcomes


def django(scratch: Path, cluster: Deployment, user: User) -> Outcomes:
    """Django's tests of its Redis cache."""
    url = database.python_url(cluster, user)
    caches = {"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}}
    (scratch / "on_lockstep.py").write_text(f"from test_sqlite import *\nCACHES = {caches}\n")
    command = [sys.executable, "runtests.py", "--settings=on_lockstep", "--parallel=1", "--verbosity=2"]
    text = output([*command, "cache.tests.RedisCacheTests"], WORK / "django-source/tests", PYTHONPATH=str(scratch))
    results = re.findall(r"^(test_\w+) \(cache\.tests.*?\.\.\. (\w+)", text, re.MULTILINE | re.DOTALL)
    words = {"ok": "passed", "skipped": LEFT_OUT}
    return {name: words.get(word, f"failed: {text[-2000:]}") for name, word in results}


def redis_py(names: str, scratch: Path, cluster: Deployment, user: User) -> Outcomes:
    """redis-py's tests in the named files."""
    files = [f"tests/test_{name}.py" for name in names.split()]
    report = scratch / "outcomes.json"
    url = database.python_url(cluster, user)
    urls = [f"--{option}={url}" for option in ["redis-url", "redis-mod-url", "redis-ssl-url"]]
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "guest",
        "--tb=native",
        "--timeout=60",
        "-m",
        "not onlycluster",
        # After 0.1 s it abandons a thread, whose write then fails the next test.
        "--deselect=tests/test_commands.py::TestRedisCommands::test_interrupted_command",
        # These test the client's own threads and timers, and can deadlock when the server is slow.
        *(f"--deselect=tests/test_pubsub.py::Test{name}" for name in CLIENT_ONLY.split()),
        # Its fixture connects to a Redis Cluster on a default port.
        "-k",
        "not rejects_regular_command_after_ssubscribe",
        *urls,
        *files,
    ]
    text = output(command, WORK / "redis-source", PYTHONPATH=str(HERE), OUTCOMES=str(report))
    return json.loads(report.read_text()) if report.exists() else {"all": f"failed: {text}"}


def has_tcl_with_tls() -> bool:
    """Whether Redis's runner can start."""
    script = b"exit [catch {package require tls}]\n"
    return bool(shutil.which("tclsh")) and subprocess.run(["tclsh"], input=script, check=False).returncode == 0


def adapt_tcl(tests: Path, *, slow: bool) -> None:
    """Prepare a copy of Redis's tests."""

    def edit(name: str, pattern: str, replacement: str) -> None:
        (tests / name).write_text(re.sub(pattern, replacement, (tests / name).read_text(), flags=re.MULTILINE))

    shutil.copy(HERE / "guest.tcl", tests)
    edit("test_helper.tcl", r"^(?=proc test_client_main)", "source tests/guest.tcl\n")
    # Outside a test, its refusal would end the whole file.
    edit("support/server.tcl", r"^ *r config resetstat$", "")
    # Its first part is about commands. Of DEBUG it needs only the switch of the sweep, which guest.tcl takes.
    edit("unit/type/hash-field-expire.tcl", r'"external:skip needs:debug"(?=.*\n *foreach type)', "hash")
    # The file runs twice: first with functions, then with scripts.
    edit("unit/scripting.tcl", r"foreach is_eval \{0 1\}", "foreach is_eval {1}")
    # These assume that a command which was sent has arrived, or that the next client is served within a second.
    edit("unit/type/list.tcl", r"\$rd([12]) brpoplpush blist.* 0$", r"\g<0>; wait_for_blocked_clients_count \1")
    edit("unit/type/list.tcl", r"(bpop_command.*) ((?:0\.)?1\n(?: *wait_for_blocked_client\n)? *r rpush)", r"\1 6\2")
    edit("unit/type/stream-cgroups.tcl", r'\$rd XREAD.* BLOCK 0 .*"(?=\n *r )', r"\g<0>; wait_for_blocked_client")
    edit("unit/pubsub.tcl", r"^ *p?unsubscribe \$rd1(?=\n *wait_for)", r"\g<0>; $rd1 read; $rd1 read; $rd1 read")
    edit("unit/type/list.tcl", r"(bpop_command .* foo\{t\}) 5$", r"\1 60")
    if not slow:
        # Their data is written outside the tests, so skipping them would save nothing.
        edit("unit/sort.tcl", r"^ *10{3,} (lpush|sadd) .*", "")


def tcl(
    names: str, selection: list[str], scratch: Path, cluster: Deployment, user: User, *, slow: bool = False
) -> Outcomes:
    """Redis's own tests in the named units. `selection` has the runner's options `--only` and `--skiptest`."""
    source = WORK / "apt/redis-8.0.2/tests"
    if not source.exists() or not has_tcl_with_tls():
        return {"tcl": "skipped: it needs tclsh, its package tls, and Debian's source packages"}
    adapt_tcl(shutil.copytree(source, scratch / "tests"), slow=slow)
    outcomes = {}
    # The runner sends no password, but a client certificate.
    tls = shutil.copytree(cluster.certificate(user), scratch / "tests/tls")
    for kind in ("crt", "key"):
        (tls / f"tls.{kind}").rename(tls / f"client.{kind}")
    host, port = cluster.redis_address.split(":")
    command = ["tclsh", "tests/test_helper.tcl", "--host", host, "--port", port, "--clients", "1", "--durable"]
    command += ["--tls", "--singledb", "--ignore-encoding", "--ignore-digest", "--timeout", "300", *selection]
    command += ["--tags", TCL_TAGS if slow else f"{TCL_TAGS} -slow"]
    for unit in names.split():
        own_port, began = str(random.randrange(20_000, 22_000)), time.monotonic()
        text = output([*command, "--baseport", own_port, "--single", f"unit/{unit}"], scratch, TERM="dumb")
        (WORK / f"tcl-{unit.replace('/', '-')}-{len(cluster.pids)}-nodes.log").write_text(text)
        say(f"tcl: {unit}: {text.count('[ok]: ')} ok in {time.monotonic() - began:.0f} s")
        outcomes |= tcl_outcomes(unit, text)
    return outcomes


def all_tcl(scratch: Path) -> Outcomes:
    """Redis's tests without the slow ones, on four clusters."""
    parts = [
        (partial(tcl, TCL_UNITS, ["--skiptest", TCL_BULK, "--skiptest", TCL_LONG]), 3),
        (partial(tcl, TCL_BULK_UNITS, ["--only", TCL_BULK]), 1),
        (partial(tcl, TCL_COLLECTION_UNITS, ["--skiptest", TCL_LONG]), 3),
        (partial(tcl, TCL_STREAM_UNITS, ["--skiptest", TCL_LONG]), 3),
    ]
    # More at once would upset the tests of expiry, which measure time.
    with ThreadPoolExecutor(2) as pool:
        runs = [pool.submit(on_own_cluster, part, Path(tempfile.mkdtemp(dir=scratch)), nodes) for part, nodes in parts]
    results = [result for run in runs for result in run.result().items()]
    # Where parts share a name, the last in this order counts.
    return dict(sorted(results, key=lambda result: (result[1] != LEFT_OUT, result[1] != "passed")))


def full_tcl(scratch: Path) -> Outcomes:
    """All of Redis's tests of data types and scripts, on a single node."""
    units = f"{TCL_COLLECTION_UNITS} {TCL_STREAM_UNITS} type/list-2 type/list-3 type/hash type/string scan hyperloglog"
    units += " type/hash-field-expire scripting"
    return on_own_cluster(partial(tcl, units, [], slow=True), scratch, 1)


def one_tcl(name: str, scratch: Path) -> Outcomes:
    """The suite `tcl:UNIT` or `tcl:UNIT:PATTERN`."""
    unit, _, pattern = name.removeprefix("tcl:").partition(":")
    selection = ["--only", f"/{pattern}"] if pattern else ["--skiptest", TCL_BULK, "--skiptest", TCL_LONG]
    return on_own_cluster(partial(tcl, unit, selection), scratch)


def tcl_outcomes(unit: str, text: str) -> Outcomes:
    """What the runner has printed."""
    outcomes = {} if "The End" in text and "[TIMEOUT]" not in text else {unit: f"failed: {text[-2000:]}"}
    for word, body in re.findall(r"(?ms)^\[(ok|err|skip|ignore)\]: (.*?)(?=^\[|^ *The End)", text):
        name = re.sub(r" \(\d+ ms\)$| in tests/unit/.*", "", body.partition("\n")[0])
        # The runner cuts off the first ten characters of an error.
        is_refused = re.search(r"n (sub)?command '|Unknown Redis command called from script: Lockstep", body)
        if word == "err" and not (is_refused and " in tests/unit/" in body):
            outcomes[name] = f"failed: {body[:400]}"
        elif not outcomes.get(name, "").startswith("failed"):
            outcomes[name] = "passed" if word == "ok" else LEFT_OUT
    return outcomes


def expected(suite: str) -> dict[str, str]:
    """The reason for each test that may fail."""
    reasons, reason = {}, ""
    for line in (HERE / "expected-failures.txt").read_text().splitlines():
        if line.startswith("# "):
            reason = line.removeprefix("# ")
        elif line.startswith(f"{suite}: "):
            reasons[line.removeprefix(f"{suite}: ")] = reason
    return reasons


# With the least number of passes. The longest go first.
SUITES: dict[str, tuple[Callable[[Path], Outcomes], int]] = {
    "tcl": (all_tcl, 1_380),
    "own": (own, 28),
    "redis-py": (partial(on_own_cluster, partial(redis_py, "commands pipeline lock scripting encoding")), 500),
    "django": (partial(on_own_cluster, django), 68),
}
# These run only when named. They take long, or expect an answer within a second, and so need an idle machine.
EXTRA_SUITES = {
    "tcl-full": (full_tcl, 750),
    "tcl-tracking": (partial(on_own_cluster, partial(tcl, "tracking", ["--skiptest", TCL_TRACKING_SKIPPED])), 46),
    "redis-py-pubsub": (partial(on_own_cluster, partial(redis_py, "pubsub")), 90),
}


def judge(suite: str) -> Counter[str]:
    """Run a suite, and count the tests that passed, failed unexpectedly, and were skipped."""
    run, least = (partial(one_tcl, suite), 1) if suite.startswith("tcl:") else (SUITES | EXTRA_SUITES)[suite]
    reasons = expected("tcl" if suite.startswith("tcl") else suite)
    with tempfile.TemporaryDirectory() as scratch:
        outcomes = run(Path(scratch))
    failures = {name: outcome for name, outcome in outcomes.items() if outcome.startswith("failed")}
    skips = {name: outcome for name, outcome in outcomes.items() if outcome.startswith("skipped")}
    passed = sum(outcome == "passed" for outcome in outcomes.values())
    differ = sum(name in reasons and not reasons[name].startswith("needs") for name in failures)
    surprises = {name: outcome for name, outcome in failures.items() if name not in reasons}
    left_out = len(outcomes) - passed - differ - len(surprises) - len(skips)
    if passed < least and suite not in skips:
        surprises["the number of passes"] = f"failed: it is below {least}"
    share = 100 * passed / max(passed + differ + len(surprises), 1)
    lines = [f"FAILED redis: {suite}: {name}\n{outcome}" for name, outcome in surprises.items()]
    lines += [f"SKIPPED redis: {name} ({outcome.removeprefix('skipped: ')})" for name, outcome in skips.items()]
    lines.append(f"{suite}: {passed} passed ({share:.1f} %), {len(surprises)} failed")
    if differ or left_out:
        lines.append(f"{suite}: {differ} known differences, {left_out} left out")
    say("\n".join(lines))
    return Counter(passed=passed, failed=len(surprises), skipped=len(skips))


def say(text: str) -> None:
    """Print in one write, so that suites do not mix their lines."""
    print(f"{text}\n", end="", flush=True)


if __name__ == "__main__":
    with ThreadPoolExecutor(3) as pool:
        total = sum(pool.map(judge, sys.argv[2:] or SUITES), Counter())
    print(f"{total['passed']} passed, {total['failed']} failed, {total['skipped']} skipped")
    sys.exit(total["failed"] > 0)
