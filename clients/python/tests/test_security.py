"""TLS, certificates, tokens and limits."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster, until

import lockstep

RATE = 10
# Stored files may have such lines, so they must not stop a node.
MISLEADING = "orders lock use a, b\nord* lock use a\n"


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("pki")


@pytest.fixture(scope="module")
def secure(pki: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A node that speaks TLS, and lets `orders` use some locks."""
    ctl = Cluster.ctl.__get__(_Nowhere())
    ctl("certs", "init", str(pki))
    ctl("certs", "issue", str(pki), "--node", "node-1", "--address", "127.0.0.1")
    ctl("certs", "issue", str(pki), "--client", "ops")
    auth = pki / "auth"
    auth.mkdir()
    (auth / "rights").write_text("ops * admin *\norders lock use orders/*\n" + MISLEADING)
    (pki / "orders.token").write_text(ctl("token", "new", "orders", "--add-to", str(auth / "tokens")))
    settings = {"TLS_DIR": str(pki / "node-1"), "AUTH_DIR": str(auth)}
    settings |= {"LIMIT_REQUESTS_PER_SECOND": str(RATE), "LIMIT_SESSIONS": "1"}
    cluster = Cluster(tmp_path_factory.mktemp("secure"), 1, settings)
    yield cluster
    cluster.stop()


class _Nowhere:
    endpoints = ("127.0.0.1:1",)


def test_a_misleading_rule_is_taken_literally_with_a_warning(secure: Cluster, pki: Path) -> None:
    with lockstep.connect(*secure.endpoints, authority=pki / "ca.crt", token_file=pki / "orders.token") as client:
        assert not client.get_lock("a, b").holders
        with pytest.raises(lockstep.RefusedError, match="PERMISSION_DENIED"):
            client.get_lock("a")
    until("both are logged", lambda: all(f"rights, line {line}: " in secure.log(0).read_text() for line in (3, 4)))


def test_a_token_says_who_calls(secure: Cluster, pki: Path) -> None:
    with (
        lockstep.connect(*secure.endpoints, authority=pki / "ca.crt", token_file=pki / "orders.token") as client,
        client.session() as session,
    ):
        with session.lock("orders/42"):
            pass
        with pytest.raises(lockstep.RefusedError, match="PERMISSION_DENIED"):
            session.lock("others/42")


def test_a_certificate_says_who_calls(secure: Cluster, pki: Path) -> None:
    own = pki / "ops"
    with lockstep.connect(
        *secure.endpoints, authority=pki / "ca.crt", certificate=own / "tls.crt", key=own / "tls.key"
    ) as client:
        client.queue("q").create()


def test_the_variables_of_lockstepctl_name_the_files(
    secure: Cluster, pki: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LOCKSTEP_CA", str(pki / "ca.crt"))
    monkeypatch.setenv("LOCKSTEP_TOKEN_FILE", str(pki / "orders.token"))
    monkeypatch.setenv("LOCKSTEP_KEY", "customer-17")
    with lockstep.connect(*secure.endpoints) as client:
        assert client.leader("orders/leader") is None
    monkeypatch.setenv("LOCKSTEP_TOKEN_FILE", "")
    monkeypatch.setenv("LOCKSTEP_CERT", str(pki / "ops/tls.crt"))
    monkeypatch.setenv("LOCKSTEP_MESSAGE_KEY", "customer-17")
    monkeypatch.setenv("LOCKSTEP_CERT_KEY", str(pki / "ops/tls.key"))
    with lockstep.connect(*secure.endpoints) as client:
        assert client.leader("others/leader") is None
    with (
        lockstep.connect(*secure.endpoints, token_file=pki / "orders.token") as client,
        pytest.raises(lockstep.RefusedError, match="PERMISSION_DENIED"),
    ):
        client.leader("others/leader")
    monkeypatch.setenv("LOCKSTEP_CA", str(pki / "missing"))
    with pytest.raises(lockstep.InvalidArgumentError, match="missing, which authority= or LOCKSTEP_CA names"):
        lockstep.connect(*secure.endpoints)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_may_be_saved_as_editors_do(secure: Cluster, pki: Path, tmp_path: Path, encoding: str) -> None:
    def saved(name: str) -> Path:
        lines = ["", *(pki / name).read_text().splitlines(), "", ""]
        path = tmp_path / Path(name).name
        path.write_bytes(" \r\n".join(lines).encode(encoding))
        return path

    for identity in (
        {"token_file": saved("orders.token")},
        {"certificate": saved("ops/tls.crt"), "key": saved("ops/tls.key")},
    ):
        with lockstep.connect(*secure.endpoints, authority=saved("ca.crt"), **identity) as client:
            assert client.leader("orders/leader") is None


def test_a_wrong_file_is_named(secure: Cluster, pki: Path) -> None:
    for files, words in [
        ({"authority": pki / "orders.token"}, "has no certificate"),
        ({"token_file": pki / "ca.crt"}, "must have one token"),
        ({"certificate": pki / "ops/tls.crt", "key": pki / "ops/tls.crt"}, "has no private key"),
        ({"certificate": pki / "ops/tls.crt", "key": pki / "node-1/tls.key"}, "do not fit"),
        ({"authority": "/dev/zero"}, "/dev/zero is larger than the limit of 16 MiB"),
        ({"token_file": "/dev/zero"}, "/dev/zero is larger than the limit of 16 MiB"),
        ({"certificate": pki / "ops/tls.crt", "key": "/dev/zero"}, "/dev/zero is larger than the limit of 16 MiB"),
    ]:
        with pytest.raises(lockstep.InvalidArgumentError, match=words):
            lockstep.connect(*secure.endpoints, **{"authority": pki / "ca.crt", **files})


def test_a_token_that_is_too_large_is_named(secure: Cluster, pki: Path) -> None:
    large = pki / "large.token"
    large.write_text("x" * 20_000)
    with pytest.raises(lockstep.InvalidArgumentError, match="fewer groups"):
        lockstep.connect(*secure.endpoints, authority=pki / "ca.crt", token_file=large)
    with pytest.raises(subprocess.CalledProcessError) as refused:
        secure.ctl(f"--ca={pki / 'ca.crt'}", f"--token-file={large}", "whoami")
    assert "fewer groups" in refused.value.stderr


def test_new_files_are_taken_while_a_session_lives(secure: Cluster, pki: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lockstep.connection.channels._FILES_AGE", 0)
    own = pki / "ops"
    with (
        lockstep.connect(
            *secure.endpoints, authority=pki / "ca.crt", certificate=own / "tls.crt", key=own / "tls.key"
        ) as client,
        client.session() as session,
        session.lock("a") as lock,
    ):
        (own / "tls.crt").write_text("half of a new pair")
        assert client.validate("a", lock.token)
        secure.ctl("certs", "issue", str(pki), "--client", "ops")
        assert client.validate("a", lock.token)
        assert len(client.inner._channels._replaced) == 1


def test_strangers_are_told_what_is_missing(secure: Cluster, pki: Path) -> None:
    with pytest.raises(lockstep.RefusedError, match="UNAUTHENTICATED"):
        lockstep.connect(*secure.endpoints, authority=pki / "ca.crt")
    with pytest.raises(lockstep.LockstepError, match="TLS"):
        lockstep.connect(*secure.endpoints, request_timeout=2)
    with pytest.raises(lockstep.InvalidArgumentError, match="all three"):
        lockstep.connect(*secure.endpoints, certificate=pki / "ops/tls.crt")


def test_a_revoked_certificate_is_named_as_the_likely_cause(secure: Cluster, pki: Path) -> None:
    own = pki / "former"
    secure.ctl("certs", "issue", str(pki), "--client", "former")
    secure.ctl("certs", "revoke", str(pki), str(own / "tls.crt"))
    shutil.copy(pki / "ca.crl", pki / "node-1")
    secure.kill(0)
    secure.restart(0)
    files = {"authority": pki / "ca.crt", "certificate": own / "tls.crt", "key": own / "tls.key"}
    with pytest.raises(lockstep.UnreachableError, match=r"refuses this client's certificate: if it is revoked"):
        lockstep.connect(*secure.endpoints, request_timeout=2, **files)


def test_a_caller_over_its_rate_is_slowed_down_and_loses_nothing(secure: Cluster, pki: Path) -> None:
    own, rounds = pki / "ops", 2 * RATE
    files = {"authority": pki / "ca.crt", "certificate": own / "tls.crt", "key": own / "tls.key"}
    with lockstep.connect(*secure.endpoints, **files) as client, client.session() as session:
        cache, queue, began = client.cache("limited"), client.queue("limited"), time.monotonic()
        cache.create()
        queue.create()
        with queue.producer() as producer:
            for count in range(1, rounds + 1):
                with session.lock("limited"):
                    assert cache.increment("count") == count
                    producer.publish("one")
        assert queue.depth().ready == rounds
        assert time.monotonic() - began > rounds / RATE


def test_a_limit_that_lasts_is_named(secure: Cluster, pki: Path) -> None:
    files = {"authority": pki / "ca.crt", "token_file": pki / "orders.token"}
    with (
        lockstep.connect(*secure.endpoints, request_timeout=3, **files) as client,
        client.session(),
        pytest.raises(lockstep.RefusedError, match="LIMIT_EXCEEDED"),
    ):
        client.session()


def test_a_session_outlives_the_token_that_opened_it(secure: Cluster, pki: Path) -> None:
    tokens, file = pki / "auth/tokens", pki / "rotated.token"
    others = tokens.read_text()
    file.write_text(secure.ctl("token", "new", "ops", "--add-to", str(tokens)))

    def connect() -> lockstep.Client | None:
        try:
            return lockstep.connect(*secure.endpoints, authority=pki / "ca.crt", token_file=file)
        except lockstep.RefusedError:
            return None

    with until("the node knows the token", connect) as client, client.session() as session, session.lock("a") as lock:
        link, successor = session.inner._core._link, pki / "tokens"
        successor.write_text(others)
        file.write_text(secure.ctl("token", "new", "ops", "--add-to", str(successor)))
        successor.replace(tokens)
        until("the node ends the stream", lambda: session.inner._core._link is not link)
        lock.renew()
