"""Runs moto's, kombu's and our own tests of the SQS port side by side, and counts them: run.py DIRECTORY [SUITE...].

DIRECTORY keeps the source distributions that the outside suites come from.
"""

import subprocess
import sys
import tarfile
import tempfile
from collections import Counter
from importlib.metadata import version
from pathlib import Path
from xml.etree import ElementTree

from cluster import NodePanicError
from deployment import Deployment

import sdk

HERE = Path(__file__).resolve().parent
OUTSIDE = {
    "moto": ["tests/test_sqs/test_sqs.py", "tests/test_sqs/test_sqs_message_attributes.py"],
    "kombu": ["t/integration/test_sqs.py"],
}
# Seconds for a suite. Each takes under two minutes, most of it asleep.
LIMIT = 900
# Both suites expect a standard queue to keep its order, as their emulators do. SQS does not promise that.
SETTINGS = {"QUEUE_PARTITIONS": "1"}


def fetch(package: str, directory: Path) -> Path:
    """Unpack the tests of a package's installed version, unless they are there."""
    name = f"{package}-{version(package)}"
    if not (directory / name).is_dir():
        download = ["download", "--quiet", "--no-deps", "--no-binary", package, "--dest", str(directory)]
        subprocess.run([sys.executable, "-m", "pip", *download, f"{package}=={version(package)}"], check=True)
        wanted = tuple(f"{name}/{part}" for part in ("tests/__init__.py", "tests/test_sqs/", "t/", "setup.cfg"))
        with tarfile.open(directory / f"{name}.tar.gz") as archive, tempfile.TemporaryDirectory(dir=directory) as part:
            for member in archive:
                if member.name.startswith(wanted) and ".." not in member.name and (data := archive.extractfile(member)):
                    (Path(part) / member.name).parent.mkdir(parents=True, exist_ok=True)
                    (Path(part) / member.name).write_bytes(data.read())
            (Path(part) / name).rename(directory / name)
    return directory / name


def start(suite: str, directory: Path, cluster: Deployment, scratch: Path) -> subprocess.Popen[bytes]:
    """Start pytest on a suite."""
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]
    command += [f"--junitxml={scratch / suite}.xml"]
    # The suites change, purge and delete queues of random names.
    environment = sdk.environment(cluster.user(suite, "queue admin *"))
    environment["PYTHONPATH"] = f"{HERE}:{environment.get('PYTHONPATH', HERE)}"
    folder = HERE
    if suite in OUTSIDE:
        host, port = cluster.sqs_address.split(":")
        environment |= {"SQS_HOST": host, "SQS_PORT": port, "MOTO_CALL_RESET_API": "false"}
        environment |= {"TEST_SERVER_MODE": "true", "TEST_SERVER_MODE_ENDPOINT": f"https://{cluster.sqs_address}"}
        command += ["-p", "outside_plugin", "--noconftest", "--disable-warnings", *OUTSIDE[suite]]
        folder = fetch(suite, directory)
    with (scratch / f"{suite}.log").open("wb") as log:
        return subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)


def count(suite: str, report: Path, code: int) -> Counter[str]:
    """Count a suite's cases, and name the skipped ones. What an outside suite leaves out is not among those."""
    counts: Counter[str] = Counter()
    for case in ElementTree.parse(report).iter("testcase") if report.exists() else []:
        if {child.tag for child in case} & {"failure", "error"}:
            counts["failed"] += 1
        elif (skip := case.find("skipped")) is None:
            counts["passed"] += 1
        elif suite in OUTSIDE:
            counts["expected" if skip.get("type") == "pytest.xfail" else "left out"] += 1
        else:
            print(f"SKIPPED sqs: {case.get('name')} ({skip.get('message')})")
            counts["skipped"] += 1
    if suite in OUTSIDE:
        print(f"{suite}: {counts['expected']} expected failures, {counts['left out']} left out")
    if code != 0 or not counts["passed"]:
        counts["failed"] = max(counts["failed"], 1)
    return counts


def main() -> int:
    """Return the exit code."""
    directory, suites = Path(sys.argv[1]).resolve(), sys.argv[2:] or [*OUTSIDE, "own"]
    directory.mkdir(parents=True, exist_ok=True)
    total: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as name:
        scratch, running = Path(name), {}
        cluster = Deployment(scratch, SETTINGS)
        try:
            for suite in suites:
                running[suite] = start(suite, directory, cluster, scratch)
            for suite, process in running.items():
                code = process.wait(LIMIT)
                print(f"--- {suite}\n{(scratch / f'{suite}.log').read_text()}", flush=True)
                total += count(suite, scratch / f"{suite}.xml", code)
        finally:
            for process in running.values():
                process.terminate()
            try:
                cluster.stop()
            except NodePanicError as panic:
                print(panic)
                total["failed"] += 1
    print(f"{total['passed']} passed, {total['failed']} failed, {total['skipped']} skipped")
    return 1 if total["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
