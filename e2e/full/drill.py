"""Shows that a full cluster stays up, can be emptied, and harms only whoever filled it. See README.md.

Exits with 1 if a node was killed, the other user was refused or lost its session, or a result was wrong.
"""

import argparse
import contextlib
import resource
import shutil
import signal
import sys
import tempfile
import traceback
from collections.abc import Iterator, Mapping
from pathlib import Path

import backlog
import churn
import databases
import mixed
import native
import sizes
import upgrade
from filling import OPERATIONS, Filling
from kind import Kind
from limited import LimitedDeployment, largest_limit
from report import Report

import clients

STATE: dict[str, type[Kind]] = {
    "keys": databases.Keys,
    "ttls": databases.KeysWithTtls,
    "hashes": databases.Hashes,
    "lists": databases.Lists,
    "jobs": databases.Jobs,
    "sets": databases.Sets,
    "sorted_sets": databases.SortedSets,
    "expiring": databases.ExpiringKeys,
    "native_keys": native.NativeKeys,
    "delayed": native.DelayedMessages,
    "keyed": native.KeyedMessages,
    "failed": native.FailedMessages,
    "locks": native.Locks,
}
CLIENTS: dict[str, type[Kind]] = {
    "connections": clients.IdleConnections,
    "slow_readers": clients.SlowReaders,
    "large_reads": clients.LargeReads,
    "large_requests": clients.LargeRequests,
    "subscribers": clients.DeafSubscribers,
    "patterns": clients.Patterns,
    "consumers": clients.Consumers,
    "long_polls": clients.LongPolls,
    "scripts": clients.Scripts,
    "blocked": clients.BlockedReaders,
    "tracking": clients.TrackingClients,
    "mixed": mixed.MixedClients,
}
KINDS: dict[str, type[Kind]] = {**STATE, **CLIENTS, "large": databases.LargeLists, "lru": databases.Lru}
GROUPS = {"state": list(STATE), "clients": list(CLIENTS)}


@contextlib.contextmanager
def scratch(report: Report) -> Iterator[Path]:
    """A directory for one part of the run. An error there is a violation, after which its logs are kept."""
    directory, known = Path(tempfile.mkdtemp(prefix="lockstep-full-")), len(report.violations)
    report.say(f"logs in {directory}")
    try:
        yield directory
    except Exception as error:
        traceback.print_exc()
        report.violation(f"{error!r:.500}")
    finally:
        # The nodes' data can take gigabytes.
        for entry in directory.iterdir():
            if entry.is_dir():
                shutil.rmtree(entry)
            elif entry.suffix != ".log":
                entry.unlink()
        if len(report.violations) == known:
            shutil.rmtree(directory)


@contextlib.contextmanager
def limited(directory: Path, mib: int, settings: Mapping[str, str], report: Report) -> Iterator[LimitedDeployment]:
    """A new cluster of three nodes."""
    cluster = LimitedDeployment(directory, mib, settings)
    try:
        report.say(f"{mib} MiB by {'control groups' if cluster.groups else 'memory_mib, for want of control groups'}")
        yield cluster
    finally:
        cluster.stop()


def fill(asked: argparse.Namespace, whole: Report) -> None:
    """Go through the kinds at each size, and compare the times at the larger sizes with those at the first."""
    limits = asked.mib or [512]
    for name in [name for word in asked.kinds or GROUPS for name in GROUPS.get(word, [word])]:
        reports = [whole.about(f"{name}_{mib}" if len(limits) > 1 else name) for mib in limits]
        for mib, report in zip(limits, reports, strict=True):
            settings = dict(KINDS[name].settings)
            if asked.ballast:
                # The ballast is written through the Redis port.
                settings.pop("REDIS_LISTEN", None)
            with scratch(report) as directory, limited(directory, mib, settings, report) as cluster:
                Filling(cluster, mib, report).run(KINDS[name], asked.skip, asked.ballast)
            for operation in ("restart", "replacement"):
                first, this = (whole.figures.get(f"{it.subject}_{operation}") for it in (reports[0], report))
                if first and this and mib > limits[0]:
                    report.figure(f"{operation}_ratio", this / first, "x", goal=1.5 * mib / limits[0])


def run_churn(asked: argparse.Namespace, whole: Report) -> None:
    """Look for leaks."""
    report, mib = whole.about("churn"), asked.mib[0] if asked.mib else 512
    with scratch(report) as directory, limited(directory, mib, churn.SETTINGS, report) as cluster:
        churn.churn(cluster, mib, asked.minutes, report)


def run_backlog(asked: argparse.Namespace, whole: Report) -> None:
    """Store and drain messages that have their own keys."""
    report, mib = whole.about("backlog"), asked.mib[0] if asked.mib else 512
    with scratch(report) as directory, limited(directory, mib, {}, report) as cluster:
        backlog.measure(cluster, mib, asked.messages, report)


def run_upgrade(asked: argparse.Namespace, whole: Report) -> None:
    """Open nodes that the last release has filled, and compare how much fits."""
    for name in [name for word in asked.kinds or upgrade.KINDS for name in GROUPS.get(word, [word])]:
        report = whole.about(f"upgrade_{name}")
        with scratch(report) as directory:
            upgrade.measure(KINDS[name], directory, asked.mib[0] if asked.mib else upgrade.MIB, report)


def measure_sizes(asked: argparse.Namespace, whole: Report) -> None:
    """Measure the sizing table."""
    version = sizes.redis_version()
    whole.say(f"beside Redis {version}" if version else "without Redis, because LOCKSTEP_REDIS names none")
    if not version.startswith("8."):
        whole.say("the goals refer to Redis 8")
    for name in asked.items:
        report = whole.about(f"size_{name}")
        with scratch(report) as directory:
            sizes.measure(sizes.ITEMS[name], directory, asked.mib[0] if asked.mib else sizes.MIB, report)


def mebibytes(argument: str) -> int:
    """Parse a value of `--mib`."""
    return largest_limit() if argument == "max" else int(argument)


def main() -> None:
    """Run what the command line asks for."""
    drills = {"fill": fill, "churn": run_churn, "backlog": run_backlog, "upgrade": run_upgrade, "sizes": measure_sizes}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("drill", nargs="?", choices=drills, default="fill")
    parser.add_argument(
        "--mib", type=mebibytes, nargs="+", help="each node's memory limit, or `max`; `fill` takes several"
    )
    parser.add_argument("--kinds", nargs="+", choices=[*GROUPS, *KINDS], help="for `fill` and `upgrade`")
    parser.add_argument("--skip", nargs="+", choices=OPERATIONS, default=[], help="for `fill`")
    parser.add_argument(
        "--ballast", type=int, default=0, help="for `fill`: percent of memory that is used before clients come"
    )
    parser.add_argument("--minutes", type=float, default=60, help="for `churn`")
    parser.add_argument("--messages", type=int, default=backlog.MESSAGES, help="for `backlog`")
    parser.add_argument("--items", nargs="+", choices=sizes.ITEMS, default=list(sizes.ITEMS), help="for `sizes`")
    asked = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    report = Report()
    drills[asked.drill](asked, report)
    report.say(f"{len(report.violations)} violations")
    if report.violations:
        sys.exit("\n".join(f"violation: {it}" for it in report.violations))


if __name__ == "__main__":
    main()
