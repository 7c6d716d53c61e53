"""What the Jobs of backups, retention, listings and restores run, on Azure Blob Storage and Google Cloud Storage."""

import contextlib
import hashlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster, program

from servers import BUCKET, EmptyS3, Flaky, Handler, Overwritten, Proxy, Website, serve

Settings = dict[str, dict[str, str]]
OPTIONS = {"azure": "--azure-container", "gcs": "--gcs-bucket", "s3": "--bucket"}
ENDPOINTS = {"azure": "AZURE_STORAGE_ENDPOINT", "gcs": "GOOGLE_BASE_URL", "s3": "AWS_ENDPOINT"}
each_cloud = pytest.mark.parametrize("cloud", ["azure", "gcs"])


class Jobs:
    """Runs `lockstep-operator transfer` on a prefix of the test's own."""

    def __init__(self, settings: Settings, folder: Path, cloud: str, credential: str, route: str = "direct") -> None:
        self.variables = settings[cloud] | settings.get(f"{cloud} {credential}", {}) | settings[route]
        self.variables |= {"PATH": f"{folder}:{program('')}:{os.defpath}", "TMPDIR": str(folder)}
        self.bucket, self._cloud, self._folder = BUCKET, cloud, folder

    def run(self, verb: str, file: str, *more: str) -> subprocess.CompletedProcess[str]:
        command = [program("lockstep-operator"), "transfer", verb, f"{OPTIONS[self._cloud]}={self.bucket}"]
        command += [f"--file={self._folder.name}/{file}", *more]
        if verb == "save":
            command.append(f"--receipt={self._folder / 'receipt'}")
        return subprocess.run(command, env=self.variables, capture_output=True, text=True, check=False)

    def succeed(self, verb: str, file: str, *more: str) -> str:
        result = self.run(verb, file, *more)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def files(self) -> list[str]:
        return [row.split()[-1] for row in self.succeed("list", "").splitlines()[1:]]

    def replace_lockstepctl(self, script: str) -> None:
        (self._folder / "lockstepctl").write_text(f"#!/bin/sh\n{script}\n")
        (self._folder / "lockstepctl").chmod(0o755)

    def refusal(self) -> str:
        """What a cluster that starts from the latest backup is told."""
        result = self.run("restore", "shop/demo", "--latest")
        assert (result.returncode, result.stdout) == (1, ""), result.stderr
        return result.stderr


@contextlib.contextmanager
def single_node(folder: Path) -> Iterator[Cluster]:
    cluster = Cluster(folder, 1, {"SHARDS": "1"})
    try:
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with single_node(tmp_path_factory.mktemp("original")) as cluster:
        cluster.ctl("cache", "ns", "create", "saved")
        yield cluster


@each_cloud
@pytest.mark.parametrize(("credential", "route"), [("key", "direct"), ("identity", "proxy")])
def test_backups_are_saved_listed_expired_and_restored(
    *, settings: Settings, original: Cluster, tmp_path: Path, cloud: str, credential: str, route: str
) -> None:
    Proxy.tunnels.clear()
    jobs = Jobs(settings, tmp_path, cloud, credential, route)
    jobs.variables["LOCKSTEP_ENDPOINTS"] = original.endpoints[0]
    assert "starts empty" in jobs.succeed("restore", "shop/demo", "--latest")
    files = ["shop/demo/1.backup", "shop/demo/2.backup", "shop/other/3.backup"]
    for file in files:
        original.ctl("cache", "put", "saved", "key", file)
        jobs.succeed("save", file)
    assert jobs.files() == files

    with single_node(tmp_path) as restored:
        jobs.variables["LOCKSTEP_ENDPOINTS"] = restored.endpoints[0]
        jobs.succeed("restore", "shop/demo", "--latest")
        assert restored.ctl("cache", "get", "saved", "key").strip() == files[1]

    # Retention's Job may run twice.
    for _ in range(2):
        jobs.succeed("delete", files[0])
    assert jobs.files() == files[1:]
    proxied = [ENDPOINTS[cloud], *(["AZURE_AUTHORITY_HOST"] if cloud == "azure" else [])] if route == "proxy" else []
    assert set(Proxy.tunnels) == {jobs.variables[name].split("/")[2] for name in proxied}


@each_cloud
def test_a_backup_of_several_parts_arrives_whole_or_not_at_all(settings: Settings, tmp_path: Path, cloud: str) -> None:
    jobs = Jobs(settings, tmp_path, cloud, "key", "proxy")
    data = hashlib.shake_128().digest(17 << 20)
    (tmp_path / "data").write_bytes(data)
    jobs.replace_lockstepctl('cat "$TMPDIR/data"; exit 1')
    assert "lockstepctl failed" in jobs.run("save", "a.backup").stderr
    assert jobs.files() == []

    jobs.replace_lockstepctl('cat "$TMPDIR/data"')
    jobs.succeed("save", "a.backup")
    sha256 = hashlib.sha256(data).hexdigest()
    assert json.loads((tmp_path / "receipt").read_text()) == {"bytes": len(data), "sha256": sha256}
    jobs.replace_lockstepctl('cmp "$TMPDIR/data" "$3"')
    jobs.succeed("restore", "a.backup", f"--sha256={sha256}")


@pytest.mark.parametrize("cloud", OPTIONS)
def test_a_download_goes_on_while_it_makes_progress(settings: Settings, tmp_path: Path, cloud: str) -> None:
    jobs = Jobs(settings, tmp_path, cloud, "key")
    (tmp_path / "data").write_bytes(Flaky.data)
    jobs.replace_lockstepctl('cmp "$TMPDIR/data" "$3"')
    with serve(Flaky) as address:
        jobs.variables[ENDPOINTS[cloud]] = f"http://{address}"
        jobs.succeed("restore", "a.backup")


def test_a_download_does_not_mix_two_versions_of_a_file(settings: Settings, tmp_path: Path) -> None:
    jobs = Jobs(settings, tmp_path, "s3", "key")
    jobs.replace_lockstepctl("true")
    with serve(Overwritten) as address:
        jobs.variables[ENDPOINTS["s3"]] = f"http://{address}"
        result = jobs.run("restore", "a.backup")
    assert (result.returncode, "has changed" in result.stderr) == (1, True), result.stderr


@each_cloud
def test_a_store_that_refuses_is_not_empty(settings: Settings, tmp_path: Path, cloud: str) -> None:
    assert "cannot list" in Jobs(settings, tmp_path, cloud, "wrong").refusal()
    jobs = Jobs(settings, tmp_path, cloud, "key")
    jobs.bucket = "missing"
    assert "404" in jobs.refusal()


@pytest.mark.parametrize(("cloud", "variable"), [("azure", ENDPOINTS["azure"]), ("gcs", "PROXY_URL")])
def test_a_store_that_cannot_be_reached_is_not_empty(
    settings: Settings, tmp_path: Path, cloud: str, variable: str
) -> None:
    jobs = Jobs(settings, tmp_path, cloud, "key")
    # A port that is bound but does not listen refuses connections, and nobody else can take it.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        jobs.variables[variable] = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert "cannot list" in jobs.refusal()


@pytest.mark.parametrize("cloud", OPTIONS)
@pytest.mark.parametrize("site", [Handler, Website])
def test_a_web_page_is_not_an_empty_store(settings: Settings, tmp_path: Path, cloud: str, site: type[Handler]) -> None:
    jobs = Jobs(settings, tmp_path, cloud, "key")
    with serve(site) as address:
        jobs.variables[ENDPOINTS[cloud]] = f"http://{address}"
        assert ("cannot list" if cloud == "azure" else "does not answer like a store") in jobs.refusal()
        assert jobs.run("list", "").returncode == 1


def test_an_empty_bucket_of_s3_is_an_empty_store(settings: Settings, tmp_path: Path) -> None:
    jobs = Jobs(settings, tmp_path, "s3", "key")
    with serve(EmptyS3) as address:
        jobs.variables[ENDPOINTS["s3"]] = f"http://{address}"
        assert "starts empty" in jobs.succeed("restore", "shop/demo", "--latest")


def test_a_pod_without_credentials_does_not_take_those_of_its_machine(settings: Settings, tmp_path: Path) -> None:
    assert "no workload identity" in Jobs(settings, tmp_path, "azure", "none").refusal()


def test_a_proxy_of_another_kind_is_refused_without_showing_its_password(settings: Settings, tmp_path: Path) -> None:
    jobs = Jobs(settings, tmp_path, "gcs", "key", "proxy")
    jobs.variables["PROXY_URL"] = jobs.variables["PROXY_URL"].replace("http:", "ftp:")
    assert jobs.refusal() == "lockstep-operator: the proxy's url must begin with http:// or https://\n"
