"""Runs a scenario for each well-known program, on three nodes behind one address, with TLS and only `cache use`.

Some then go on through kills of the leader: see failover.py. Exits with 1 if any fails.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from balancer import Balancer
from cluster import Cluster
from deployment import Deployment

import database
import failover
from processes import HERE, RUBY_WITH_SIDEKIQ_7, access, background, connect, start_redis

INSTALLED = Path(os.environ["REDIS_PROGRAMS"])
# The optimizing compiler would take more CPU than these short programs do.
JAVA = ("java", "-XX:TieredStopAtLevel=1", "--class-path", f"{INSTALLED}/classes:{INSTALLED}/jars/*")
NAMES = {
    (sys.executable, HERE / "scenarios.py"): """
        django-redis django-cacheops django-channels flask-caching flask-session flask-limiter
        flask-limiter-moving-window dogpile-cache fastapi-cache2 python-redis-lock celery-broker celery-results
        dramatiq huey rq taskiq redis-cli redis-exporter docker-registry traefik""",
    ("node", HERE.parent / "libraries.mjs"): "keyv connect-redis rate-limiter-flexible rate-limit-redis redlock",
    ("node", HERE / "scenarios.mjs"): """
        socket.io redis-semaphore bottleneck bull bullmq bullmq-flows bullmq-schedulers node-redis-cache""",
    ("ruby", HERE / "scenarios.rb"): "rails-cache rack-attack sidekiq",
    ("php", HERE / "scenarios.php"): """
        phpredis-sessions symfony-cache symfony-cache-tags symfony-lock
        laravel-cache-and-locks laravel-cache-tags laravel-queue""",
    (*JAVA, "programs.Main"): """
        jedis-cache lettuce redisson spring-data-redis spring-session""",
}
COMMANDS = {name: [*command, name] for command, names in NAMES.items() for name in names.split()}
COMMANDS["sidekiq-7"] = [*RUBY_WITH_SIDEKIQ_7, HERE / "scenarios.rb", "sidekiq"]
COMMANDS["go-redis"] = [INSTALLED / "go-redis"]
WITH_FAILOVER = {"lettuce", "redisson", "spring-data-redis", "spring-session", "go-redis"}
# Version 2.8 cannot use TLS for Redis.
WITHOUT_TLS = "docker-registry"
# Seconds for a scenario, on a loaded machine.
LIMIT = 180


def start_lockstep(stack: contextlib.ExitStack, directory: Path) -> tuple[Deployment, dict[str, str]]:
    """Start a deployment, and return it with the variables for its clients."""
    cluster = Deployment(directory, {"SHARDS": "1"})
    stack.callback(cluster.stop)
    # Java reads no variable for the CA.
    store, password = directory / "truststore", "changeit"
    trust = ["keytool", "-importcert", "-noprompt", "-file", cluster.ca, "-keystore", store, "-storepass", password]
    subprocess.run(trust, check=True, capture_output=True)
    java = {"JDK_JAVA_OPTIONS": f"-Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword={password}"}
    return cluster, access(cluster, database.create(cluster, 0), cluster.redis_address) | java


def start_without_tls(stack: contextlib.ExitStack, directory: Path) -> dict[str, str]:
    """Start a cluster without TLS and users, and return the variables for its clients."""
    cluster = Cluster(directory, 3, {"SHARDS": "1"}, front_ends=True)
    stack.callback(cluster.stop)
    balancer = stack.enter_context(contextlib.closing(Balancer(cluster.redis_addresses, lambda _: True)))
    return {"REDIS_URL": f"redis://{balancer.address}"}


def start_monitored(stack: contextlib.ExitStack, directory: Path) -> dict[str, str]:
    """The same with a real Redis, whose commands go to monitor.log."""
    variables = start_redis(stack, directory)
    monitor = ["redis-cli", "-u", variables["REDIS_URL"], "monitor"]
    stack.enter_context(background(monitor, {}, directory / "monitor.log"))
    return variables


def works(name: str, variables: dict[str, str], directory: Path, cluster: Deployment | None) -> bool:
    """Run a scenario on an empty database."""
    with connect(variables) as client:
        client.flushdb()
    log = directory / "output.log"
    try:
        with background(COMMANDS[name], variables, log) as process:
            if name in WITH_FAILOVER:
                failover.check(process, log, cluster)
            assert process.wait(LIMIT) == 0, f"it has exited with {process.returncode}"
    except (AssertionError, subprocess.TimeoutExpired) as error:
        print(f"FAILS: {name}: {error}: {log.read_text(errors='replace')[-1500:]}", flush=True)
        return False
    print(f"works: {name}", flush=True)
    return True


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=list(COMMANDS), help=", ".join(COMMANDS))
    parser.add_argument("--redis", action="store_true", help="use a real Redis, and record the commands that it gets")
    asked = parser.parse_args()
    if unknown := set(asked.names) - COMMANDS.keys():
        parser.error(f"no such scenario: {', '.join(unknown)}; see --help")
    if "traefik" in asked.names and not shutil.which("traefik"):
        print("SKIPPED redis: traefik (it needs Traefik, or micromamba to install it)")
        asked.names = [name for name in asked.names if name != "traefik"]
    root, failed = Path(tempfile.mkdtemp(prefix="lockstep-programs-")), set()
    print(f"logs are in {root}", flush=True)
    with contextlib.ExitStack() as stack:
        cluster, shared = (None, start_monitored(stack, root)) if asked.redis else start_lockstep(stack, root)
        for name in dict.fromkeys(asked.names):
            (root / name).mkdir()
            with contextlib.ExitStack() as own:
                variables = start_without_tls(own, root / name) if name == WITHOUT_TLS and not asked.redis else shared
                if not works(name, variables, root / name, cluster):
                    failed.add(name)
    count, goal = len(set(asked.names) - failed), len(set(asked.names))
    print(f"figure programs_working {count} count goal >= {goal} {'met' if count >= goal else 'short'}")
    if not failed and not asked.redis:
        shutil.rmtree(root)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
