"""Runs test suites side by side, and ends with one line that counts all their tests.

Usage: suites.py [--bindings | --rest | SUITE [ARGUMENT...]]. Without a suite it runs all, with --bindings those of Java
and TypeScript, and with --rest those that neither this option nor .ci/quick-tests runs.

Arguments go to the suite's test runner. The Makefile calls it, after building the programs
and installing the tools.

Invariant: a test that did not run is never counted as passed, and a suite that fails counts at least one failure.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parent.parent
# Time limits, in seconds. Those of Rust's tests are in .config/.
TEST_LIMIT = 300
SUITE_LIMIT = 2700
# How long a suite has to stop its processes after SIGTERM.
GRACE = 20
# Characters of a failure's message that the summary repeats.
CAUSE_LENGTH = 400

# Suites of one lane run in turn, and the lanes run side by side. The first three mostly wait for real clusters;
# the last only computes, at the lowest priority, so that it takes the processor time that the others leave.
LANES = (
    # Some tests of the Redis port need a whole core for a second, so they come when the other lanes are done.
    ("workspace", "redis"),
    ("console", "python"),
    ("go", "go-grpc", "go-otel", "loadtest", "monitoring", "interfaces", "ci", "sqs", "stores"),
    ("check", "operator", "doctests"),
)
# They start many clusters at once, so they come after the others.
BINDING_LANES = (("java", "java-package"), ("typescript", "bridge"))
REST_LANES = (("rest", "redis"), *LANES[1:-1], ("check",))
# With the profile `quick`, this selects the Rust tests that are left by `make test`, the suite `check` and `ci-full`.
REST = (
    "--ignore-default-filter",
    "--filterset",
    "not (default() | package(lockstep-check) | test(/^reverted_fixes::/))",
)


@dataclass(frozen=True)
class Suite:
    """How to run a suite, and where its results are."""

    command: Sequence[str]
    directory: Path = ROOT
    environment: Mapping[str, str] = field(default_factory=dict)
    # JUnit XML, or a directory of it. Without it, the counts come from the output of `cargo test` or `go test`.
    report: Path | None = None
    # The tool that it needs and this machine lacks.
    missing: str | None = None


@dataclass
class Results:
    """How many tests passed, and the names of the others."""

    passed: int = 0
    failed: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        """Return the line that .ci/run reads."""
        return f"{self.passed} passed, {len(self.failed)} failed, {len(self.skipped)} skipped"


def cargo_flags(profile_option: str) -> list[str]:
    """Select the build that has made the programs, whose directory is named after its profile."""
    return [profile_option, Path(os.environ["LOCKSTEP_BIN"]).name, "--locked", *os.environ["CARGO_PACKAGES"].split()]


def nextest(profile: str, arguments: Sequence[str]) -> Suite:
    """Describe the Rust tests that a profile of .config/nextest.toml selects."""
    command = ["cargo", "nextest", "run", *cargo_flags("--cargo-profile"), "--profile", profile, *arguments]
    # Test programs are not optimized, and their futures need larger stacks.
    environment = {"RUST_MIN_STACK": "16000000"}
    return Suite(command, environment=environment, report=ROOT / "target/nextest" / profile / "junit.xml")


def pytest(folder: str, report: Path, arguments: Sequence[str], missing: str | None = None) -> Suite:
    """Describe Python tests. Only named plugins are loaded, because Locust's would patch the standard library."""
    plugins = ["--disable-plugin-autoload", "-p", "timeout", "-p", "asyncio"]
    command = [
        sys.executable,
        "-m",
        "pytest",
        *plugins,
        f"--timeout={TEST_LIMIT}",
        f"--junit-xml={report}",
        # By default the last three runs stay, with 130 MB for each node that a test has started.
        "--override-ini=tmp_path_retention_policy=failed",
        "--verbose",
    ]
    environment = {"PYTHONPATH": str(ROOT / "clients/python/tests"), "PYTHONUNBUFFERED": "1"}
    return Suite([*command, *arguments], ROOT / folder, environment, report, missing)


def node_test(report: Path, concurrency: int) -> list[str]:
    """Return the command of Node's test runner."""
    command = ["node", "--test", f"--test-concurrency={concurrency}", f"--test-timeout={2 * TEST_LIMIT * 1000}"]
    command += ["--test-reporter=spec", "--test-reporter-destination=stdout"]
    return [*command, "--test-reporter=junit", f"--test-reporter-destination={report}"]


def console(report: Path, arguments: Sequence[str]) -> Suite:
    """Describe the tests of the web console."""
    command = node_test(report, concurrency=1)
    files = sorted(map(str, (ROOT / "node/console/tests").glob("*.test.js")))
    browsers = map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))
    missing = None if os.environ.get("LOCKSTEP_CHROMIUM") or any(browsers) else "Chromium"
    return Suite([*command, *arguments, *files], ROOT / "node/console", report=report, missing=missing)


def go(module: str, arguments: Sequence[str]) -> Suite:
    """Describe the tests of a Go module. `-count` turns off the cache, which knows nothing of the nodes."""
    command = ["go", "test", "-v", "-race", "-count=1", f"-timeout={3 * TEST_LIMIT}s", *arguments, "./..."]
    return Suite(command, ROOT / "clients/go" / module, missing=None if shutil.which("go") else "Go")


def with_native_libraries() -> dict[str, str]:
    """Name the builds that the tests of Java and TypeScript use."""
    programs = os.environ["LOCKSTEP_BIN"]
    return {"LOCKSTEP_NATIVE": programs, "LOCKSTEP_NODE_BIN": f"{programs}/lockstep-node"}


def java(report: Path, arguments: Sequence[str]) -> Suite:
    """Describe the tests of the Java client's modules, which write a report for each class."""
    command = ["mvn", "--batch-mode", "--no-transfer-progress", "--fail-at-end", f"-Dreports={report.parent}"]
    return Suite([*command, *arguments, "test"], ROOT / "clients/java", with_native_libraries(), report.parent)


def java_package(report: Path) -> Suite:
    """Describe the test that packs the jars, and uses them outside the checkout."""
    script = """./package "$0" "$LOCKSTEP_NATIVE"/liblockstep_bridge_jni.[sd][oy]* &&
        package-test/run "$0"/lockstep-maven-*.tar.gz && echo 'test the installed package ... ok'"""
    return Suite(["bash", "-c", script, str(report.parent)], ROOT / "clients/java", with_native_libraries())


def typescript(report: Path, arguments: Sequence[str]) -> Suite:
    """Describe the tests of the TypeScript client."""
    files = sorted(map(str, (ROOT / "clients/typescript/tests").glob("*.test.ts")))
    command = [*node_test(report, concurrency=2), *arguments, *files]
    return Suite(command, ROOT / "clients/typescript", with_native_libraries(), report)


def bridge(arguments: Sequence[str]) -> Suite:
    """Describe the bridge's own tests. Beside both native libraries, it has the features that it was compiled with."""
    packages = [f"--package=lockstep-bridge{suffix}" for suffix in ("", "-jni", "-napi")]
    profile = Path(os.environ["LOCKSTEP_BIN"]).name
    return Suite(["cargo", "test", "--profile", profile, "--locked", *packages, *arguments])


def describe(name: str, report: Path, arguments: Sequence[str]) -> Suite:
    """Describe the suite of this name."""
    prometheus = None if os.environ.get("LOCKSTEP_PROMETHEUS") else "Prometheus"
    doctests = ["cargo", "test", *cargo_flags("--profile"), "--doc", "--no-fail-fast"]
    return {
        "workspace": lambda: nextest("default" if arguments else "workspace", arguments),
        "rest": lambda: nextest("quick", [*REST, *arguments]),
        "operator": lambda: nextest("operator", arguments),
        "check": lambda: nextest("check", arguments),
        "doctests": lambda: Suite([*doctests, *arguments]),
        "python": lambda: pytest("clients/python", report, arguments),
        "go": lambda: go(".", arguments),
        "go-grpc": lambda: go("lockstepgrpc", arguments),
        "go-otel": lambda: go("lockstepotel", arguments),
        "loadtest": lambda: pytest("e2e/loadtest", report, arguments),
        "monitoring": lambda: pytest("e2e/monitoring", report, arguments, prometheus),
        # On a new machine one of its tests compiles the SDK's dependencies.
        "interfaces": lambda: pytest("e2e/interfaces", report, [f"--timeout={3 * TEST_LIMIT}", *arguments]),
        "redis": lambda: pytest("e2e/redis", report, arguments),
        "sqs": lambda: pytest("e2e/sqs", report, arguments),
        "stores": lambda: pytest("e2e/stores", report, arguments),
        "ci": lambda: pytest(".ci/tests", report, arguments),
        "console": lambda: console(report, arguments),
        "java": lambda: java(report, arguments),
        "java-package": lambda: java_package(report),
        "typescript": lambda: typescript(report, arguments),
        "bridge": lambda: bridge(arguments),
    }[name]()


def cause(failure: ElementTree.Element, output: str) -> str:
    """Say in one line why a test failed, for logs of which only the end is kept."""
    in_rust = re.search(r"(?:^Error: |panicked at ).*", output, re.MULTILINE | re.DOTALL)
    words = in_rust[0] if in_rust else failure.get("message") or failure.text or "no cause given"
    return " ".join(words.split())[:CAUSE_LENGTH]


def read_junit(report: Path) -> Results:
    """Count a report's tests. Rust's cannot skip themselves: they print `skipped: REASON` and return."""
    results = Results()
    try:
        files = report.glob("*.xml") if report.is_dir() else [report]
        cases = [case for file in files for case in ElementTree.parse(file).iter("testcase")]
    except OSError, ElementTree.ParseError:
        return results
    for case in cases:
        name = case.get("name", "")
        output = f"{case.findtext('system-out', '')}\n{case.findtext('system-err', '')}"
        if failures := [*case.findall("failure"), *case.findall("error")]:
            results.failed.append(f"{name} ({cause(failures[0], output)})")
        elif (skipped := case.find("skipped")) is not None:
            results.skipped.append(f"{name} ({skipped.get('message', 'no reason given')})")
        elif said := re.search(r"(?:^|\.\.\. )skipped: (.*)", output, re.MULTILINE):
            results.skipped.append(f"{name} ({said[1]})")
        else:
            results.passed += 1
    return results


def read_libtest(lines: Iterable[str]) -> Results:
    """Count the tests in the output of `cargo test`."""
    results = Results()
    for line in lines:
        if found := re.match(r"test (.*) \.\.\. (ok|FAILED|ignored)", line):
            if found[2] == "ok":
                results.passed += 1
            else:
                (results.failed if found[2] == "FAILED" else results.skipped).append(found[1])
    return results


def read_go(lines: Iterable[str]) -> Results:
    """Count the tests in the output of `go test -v`. One that has subtests counts only if it failed."""
    outcomes = {found[2]: found[1] for line in lines if (found := re.match(r" *--- (PASS|FAIL|SKIP): (\S+)", line))}
    parents = {name.partition("/")[0] for name in outcomes if "/" in name}
    return Results(
        passed=sum(outcome == "PASS" and name not in parents for name, outcome in outcomes.items()),
        failed=[name for name, outcome in outcomes.items() if outcome == "FAIL"],
        skipped=[name for name, outcome in outcomes.items() if outcome == "SKIP"],
    )


def signal_group(process: subprocess.Popen[str], number: int) -> None:
    """Signal all that is left of a suite's process group."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, number)


def execute(name: str, suite: Suite, stop: threading.Event, *, is_background: bool) -> tuple[int, list[str]]:
    """Run a suite in a process group of its own, and return its exit code and its output."""
    process = subprocess.Popen(
        [*(["nice", "-n", "19"] if is_background else []), *suite.command],
        cwd=suite.directory,
        env={**os.environ, **suite.environment},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        process_group=0,
    )
    lines: list[str] = []

    def relay() -> None:
        for line in process.stdout or ():
            lines.append(line)
            say(f"{name:12} | {line.rstrip()}")

    reader = threading.Thread(target=relay, daemon=True)
    reader.start()
    deadline = time.monotonic() + SUITE_LIMIT
    while process.poll() is None and time.monotonic() < deadline and not stop.wait(0.1):
        pass
    if process.poll() is None:
        say(f"{name:12} | " + ("interrupted" if stop.is_set() else f"not finished within {SUITE_LIMIT} s"))
        signal_group(process, signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(GRACE)
    signal_group(process, signal.SIGKILL)
    reader.join(GRACE)
    return process.wait(), lines


def run(name: str, arguments: Sequence[str], stop: threading.Event, *, is_background: bool) -> Results:
    """Run a suite, and count its tests."""
    with tempfile.TemporaryDirectory() as scratch:
        suite = describe(name, Path(scratch) / "junit.xml", arguments)
        if suite.missing:
            return Results(skipped=[f"all tests (there is no {suite.missing})"])
        if suite.report and suite.report.is_file():
            suite.report.unlink()
        began = time.monotonic()
        code, lines = execute(name, suite, stop, is_background=is_background)
        read_output = read_go if suite.command[0] == "go" else read_libtest
        results = read_junit(suite.report) if suite.report else read_output(lines)
    if not results.failed and code != 0:
        results.failed.append(f"the suite exited with {code}")
    elif not arguments and results == Results():
        results.failed.append("the suite ran no test")
    say(f"{name:12} | finished after {time.monotonic() - began:.0f} s")
    return results


def say(line: str) -> None:
    """Print a line in one write, so that the lanes do not mix theirs."""
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def main(arguments: Sequence[str]) -> int:
    """Run the suites, and return the exit code."""
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda *_: stop.set())

    plans = {(): (LANES, BINDING_LANES), ("--rest",): (REST_LANES,), ("--bindings",): (BINDING_LANES,)}

    def run_lane(lane: Sequence[str]) -> dict[str, Results]:
        is_background = lane is LANES[-1] or lane is REST_LANES[-1]
        return {name: run(name, arguments[1:], stop, is_background=is_background) for name in lane if not stop.is_set()}

    lanes: list[dict[str, Results]] = []
    for plan in plans.get(tuple(arguments), ((arguments[:1],),)):
        with ThreadPoolExecutor(len(plan)) as pool:
            lanes += pool.map(run_lane, plan)
    total = Results(failed=["interrupted"] if stop.is_set() else [])
    say("")
    for name, results in (suite for lane in lanes for suite in lane.items()):
        say(f"{name:12} | {results}")
        total.passed += results.passed
        total.failed += [f"{name}: {test}" for test in results.failed]
        total.skipped += [f"{name}: {test}" for test in results.skipped]
    for line in [*(f"SKIPPED {test}" for test in total.skipped), *(f"FAILED {test}" for test in total.failed)]:
        say(line)
    say(str(total))
    return 1 if total.failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
