"""Dashboards and rules against a real Prometheus that scrapes real nodes."""

import contextlib
import json
import os
import re
import socket
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator

import lockstep
import pytest
from cluster import Cluster, until

from dashboards import CLUSTER, FILES, OPERATOR, SERVICES, SHIPPED
from grafana import Json

Ask = Callable[[str], list[Json]]


def get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=30) as answer:
        return answer.read().decode()


def targets(*boards: Json) -> list[Json]:
    return [target for board in boards for panel in board["panels"] for target in panel.get("targets", ())]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        use(cluster)
        yield cluster
    finally:
        cluster.stop()


def use(cluster: Cluster) -> None:
    """Some series exist only once something has happened."""
    with lockstep.connect(*cluster.endpoints) as client, client.session() as one, client.session() as other:
        with one.lock("a"), pytest.raises(lockstep.LockTimeoutError):
            other.lock("a", timeout=0.01)
        client.job("report", every=86_400).due().complete()
        client.queue("mails").create()
        with client.queue("mails").producer() as producer:
            producer.publish("hello")
        client.schedule("yearly").put("greet", cron="@yearly", queue="mails")
        client.cache("flags").create()
        client.cache("flags").put("a", "b")
        # Over 1 MiB of memory, from which a namespace is named as a large user.
        client.cache("flags").put_many({f"{nth:0500}": "b" for nth in range(2_000)})
        client.admin().put_quota("shop", memory_bytes=64 << 20)


@pytest.fixture(scope="module")
def ask(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ask]:
    directory = tmp_path_factory.mktemp("prometheus")
    configuration = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(SHIPPED / "rules.yaml")],
        "scrape_configs": [{"job_name": "demo", "static_configs": [{"targets": cluster.http_addresses}]}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(configuration))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"

    def ask(query: str) -> list[Json]:
        query = query.replace("$job", "demo").replace("$__rate_interval", "1m")
        return json.loads(get(f"http://{address}/api/v1/query?query={urllib.parse.quote(query)}"))["data"]["result"]

    def has_scraped() -> bool:
        with contextlib.suppress(OSError):
            measured = ('lockstep_memory_largest_user_bytes{name="flags"}', "lockstep_tenant_memory_used_bytes")
            return all(map(ask, ("sum(up) == 3", *measured)))
        return False

    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with subprocess.Popen([os.environ["LOCKSTEP_PROMETHEUS"], *options], cwd=directory) as prometheus:
        try:
            until("Prometheus has scraped all nodes", has_scraped)
            yield ask
        finally:
            prometheus.kill()


def test_the_chart_has_what_is_generated() -> None:
    assert {file.name: file.read_text() for file in (SHIPPED / "dashboards").iterdir()} == FILES, "make gen-dashboards"


def test_every_metric_exists(ask: Ask) -> None:
    known = {series["metric"]["__name__"] for series in ask('{__name__=~"lockstep_.+"}')}
    # These need Kubernetes, a Redis, TLS or a minute to appear, so their names are read from the code.
    for file, prefix, names in (
        (
            "operator/src/metrics.rs",
            "lockstep_operator_",
            ["leads", "reconciles_total", "actions_total", "refusals_total", "reconcile_duration_seconds_bucket"],
        ),
        ("operator/src/metrics.rs", "lockstep_operator_", ["schedules_failing", "majority_shards"]),
        ("operator/src/metrics.rs", "lockstep_operator_", ["backup_age_seconds", "backup_max_age_seconds"]),
        ("node/src/telemetry/metrics/digests.rs", "lockstep_", ["replica_diverged"]),
        ("node/src/frontend/http/scrape/cache.rs", "lockstep_", ["cache_redis_up"]),
        ("node/src/telemetry/metrics.rs", "lockstep_", ["files_refused", "certificate_expires_at_seconds"]),
    ):
        code = (SHIPPED.parents[2] / file).read_text()
        known |= {prefix + name for name in names if f'"{re.sub("_total|_seconds|_bucket", "", name)}",' in code}
    text = (SHIPPED / "rules.yaml").read_text() + "".join(FILES.values())
    assert set(re.findall(r"(?<!:)\blockstep_\w+", text)) - known == set()


def test_every_panel_of_nodes_has_data_and_the_labels_of_its_legend(ask: Ask) -> None:
    for target in targets(CLUSTER, SERVICES):
        query = target["expr"]
        found = ask(query) if "ALERTS" in query else until(query, lambda query=query: ask(query))
        for label in re.findall(r"{{(\w+)}}", target.get("legendFormat", "")):
            assert all(label in series["metric"] for series in found), query


def test_prometheus_accepts_the_queries_of_the_operator(ask: Ask) -> None:
    for target in targets(OPERATOR):
        ask(target["expr"])


def test_alerts_follow_nodes_that_die(cluster: Cluster, ask: Ask) -> None:
    """Last, because it ends the cluster. Alerts count as soon as they are pending."""

    def active() -> set[str]:
        found = ask('ALERTS{alertname=~".*(Down|Missing|Unavailable)"}')
        return {series["metric"]["alertname"].removeprefix("Lockstep") for series in found}

    until("three replicas are usual", lambda: ask("min(sum_over_time(shard:lockstep_replicas:count[1h])) > 30"))
    until("no alert", lambda: not active())
    one_down = {"NodeDown", "ReplicasMissing"}
    for at, expected in enumerate([one_down, one_down | {"ShardUnavailable"}, {"ClusterDown"}]):
        cluster.kill(at)
        until(str(expected), lambda expected=expected: active() == expected)
