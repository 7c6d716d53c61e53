"""A cluster as users get it: three nodes behind one address for each port, with TLS and users.

It needs only the standard library. Tests in other languages run it as a program: see `main`.

Invariant: a user has the rules that its test names, and no others.
"""

import argparse
import contextlib
import hashlib
import hmac
import http.client
import ssl
import subprocess
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from balancer import Balancer
from cluster import NODES, Cluster, program, serve, until

# Seconds between two probes of a node, and for its answer.
PROBE_INTERVAL = 0.25
PROBE_TIMEOUT = 2.0


@dataclass(frozen=True)
class User:
    """`environment` is what a pod gets from its user's Secret, for Lockstep's, AWS's and Redis's clients."""

    name: str
    token: str
    token_file: Path
    environment: dict[str, str]


def access_key_id(token: str) -> str:
    """What `lockstepctl token access-key` prints. Users store it, so this second implementation pins its format."""
    digest = hashlib.sha256(token.encode()).digest()
    counters = (count.to_bytes(4, "big") for count in range(len(token) // len(digest) + 1))
    stream = b"".join(hmac.digest(digest, b"lockstep access key id" + counter, "sha256") for counter in counters)
    encrypted = bytes(byte ^ stream[at] for at, byte in enumerate(token.encode()))
    return f"LOCKSTEP{(digest[:8] + encrypted).hex().upper()}"


class Deployment(Cluster):
    """`endpoint`, `http_address`, `sqs_address` and `redis_address` follow `/readyz`. `ctl` runs as `admin`."""

    def __init__(self, directory: Path, settings: Mapping[str, str] | None = None, nodes: int = NODES) -> None:
        self._pki = directory / "pki"
        self._stopped = threading.Event()
        self._balancers: list[Balancer] = []
        self._ready = [True] * nodes
        command = [program("lockstepctl"), "certs", "init", self._pki, "--nodes", "node-", "--address", "127.0.0.1"]
        subprocess.run([*command, "--count", str(max(nodes, 3))], check=True, stdout=subprocess.DEVNULL)
        self.ca = self._pki / "ca.crt"
        self.tls = ssl.create_default_context(cafile=self.ca)
        secure = {"TLS_DIR": str(self._pki / "nodes"), "AUTH_DIR": str(self._pki / "nodes")}
        # 0 is the default that users get.
        super().__init__(directory, nodes, {**secure, "LOCK_SHARDS": "0", **(settings or {})}, front_ends=True)
        ports = (self.endpoints, self.http_addresses, self.sqs_addresses, self.redis_addresses)
        self._balancers = [Balancer(addresses, self._ready.__getitem__) for addresses in ports]
        self.endpoint, self.http_address, self.sqs_address, self.redis_address = (b.address for b in self._balancers)
        self.admin = self._user("admin", self._pki / "admin/token")
        for at in range(nodes):
            threading.Thread(target=self._probe, args=(at,), daemon=True).start()

    def user(self, name: str, *rules: str) -> User:
        """Add a user with rules such as `queue use orders*`, and wait until every node knows it. All must run."""
        self.ctl("user", "add", name, *(f"--allow={rule}" for rule in rules))
        token_file = self._pki / f"{name}.token"
        token_file.write_text(self.ctl("token", "new", name))
        user = self._user(name, token_file)
        # A change waits only a second for a slow node.
        for address in self.http_addresses:
            until(f"{address} knows {name}", partial(self._knows, address, user))
        return user

    def certificate(self, user: User) -> Path:
        """Issue a client certificate, and return the directory with `tls.crt` and `tls.key`."""
        self.ctl("certs", "issue", str(self._pki), "--client", user.name)
        return self._pki / user.name

    def ctl(self, *arguments: str) -> str:
        return super().ctl(f"--ca={self.ca}", f"--token-file={self.admin.token_file}", *arguments)

    def stop(self) -> None:
        self._stopped.set()
        for balancer in self._balancers:
            balancer.close()
        super().stop()

    def _user(self, name: str, token_file: Path) -> User:
        token = token_file.read_text().strip()
        environment = {
            "LOCKSTEP_ENDPOINTS": self.endpoint,
            "LOCKSTEP_CA": str(self.ca),
            "LOCKSTEP_TOKEN_FILE": str(token_file),
            "AWS_ENDPOINT_URL_SQS": f"https://{self.sqs_address}",
            "AWS_ACCESS_KEY_ID": access_key_id(token),
            "AWS_SECRET_ACCESS_KEY": token,
            "AWS_REGION": "us-east-1",
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_CA_BUNDLE": str(self.ca),
            "REDIS_URL": f"rediss://default:{token}@{self.redis_address}",
            "NODE_EXTRA_CA_CERTS": str(self.ca),
        }
        return User(name, token, token_file, environment)

    def _knows(self, address: str, user: User) -> bool:
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {user.token}"}
        with contextlib.closing(http.client.HTTPSConnection(address, timeout=60, context=self.tls)) as connection:
            connection.request("POST", "/lockstep.auth.v1.AuthService/WhoAmI", "{}", headers)
            return connection.getresponse().status == http.client.OK

    def _probe(self, at: int) -> None:
        connection = http.client.HTTPSConnection(self.http_addresses[at], timeout=PROBE_TIMEOUT, context=self.tls)
        with contextlib.closing(connection):
            while not self._stopped.wait(PROBE_INTERVAL):
                try:
                    connection.request("GET", "/readyz")
                    response = connection.getresponse()
                    response.read()
                    self._ready[at] = response.status == http.client.OK
                except OSError, http.client.HTTPException:
                    self._ready[at] = False
                    connection.close()


def main() -> None:
    """Do as cluster.py does. The JSON also has `http_address`, and in `users` each one's environment, `admin`'s too."""
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("directory", type=Path, help="for data and logs")
    parser.add_argument("users", nargs="*", metavar="USER=RULE,RULE")
    asked = parser.parse_args()

    def describe(cluster: Deployment) -> dict[str, object]:
        rules = dict(user.split("=", 1) for user in asked.users)
        users = [cluster.admin, *(cluster.user(name, *rules[name].split(",")) for name in rules)]
        return {"http_address": cluster.http_address, "users": {user.name: user.environment for user in users}}

    serve(lambda: Deployment(asked.directory), describe)


if __name__ == "__main__":
    main()
