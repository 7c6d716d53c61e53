"""Starts the stores, and says how a Job reaches each.

Invariant: a Job's program gets only the variables made here. They name a loopback address for every service that
object_store may ask, the metadata server included.
"""

import base64
import contextlib
import http.client
import json
import os
import re
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import until

from servers import BUCKET, FEDERATED_TOKEN, PROXY_USER, Google, Proxy, Tokens, entra_token, serve

AZURITE = Path(__file__).parents[1] / "node_modules/azurite/dist/src/blob/main.js"
ACCOUNT, ACCOUNT_KEY = "dummy", base64.b64encode(b"not a secret").decode()


@pytest.fixture(scope="session")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A CA, and a certificate for 127.0.0.1. Their keys also serve as a right and a wrong key of a service account."""
    folder = tmp_path_factory.mktemp("keys")
    issued = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    for name, more in (("ca", []), ("tls", [*issued, "-addext", "subjectAltName=IP:127.0.0.1"])):
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}"]
        command += ["-keyout", f"{name}.key", "-out", f"{name}.crt", *more]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
    (folder / "token").write_text(FEDERATED_TOKEN)
    return folder


@pytest.fixture(scope="session")
def azurite(keys: Path) -> Iterator[str]:
    # Without --disableTelemetry, it reports to Microsoft.
    command = ["node", AZURITE, "--disableTelemetry", "--inMemoryPersistence", "--skipApiVersionCheck"]
    command += [
        "--blobHost",
        "127.0.0.1",
        "--blobPort",
        "0",
        "--oauth",
        "basic",
        "--cert",
        "tls.crt",
        "--key",
        "tls.key",
    ]
    environment = {"PATH": os.environ["PATH"], "AZURITE_ACCOUNTS": f"{ACCOUNT}:{ACCOUNT_KEY}"}
    log = keys / "azurite.log"
    with log.open("w") as out, subprocess.Popen(command, cwd=keys, env=environment, stdout=out, stderr=out) as process:

        def listens() -> list[str]:
            assert process.poll() is None, log.read_text()
            return re.findall(r"listens on https://(\S+)\n", log.read_text())

        try:
            (address,) = until("Azurite listens", listens, 200)
            trust = ssl.create_default_context(cafile=keys / "ca.crt")
            # Python 3.13 demands extensions that `openssl req` leaves out.
            trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
            with contextlib.closing(http.client.HTTPSConnection(address, context=trust)) as connection:
                headers = {"Authorization": f"Bearer {entra_token()}"}
                connection.request("PUT", f"/{ACCOUNT}/{BUCKET}?restype=container", headers=headers)
                assert connection.getresponse().status == 201
            yield address
        finally:
            process.kill()


@pytest.fixture(scope="session")
def settings(keys: Path, azurite: str) -> Iterator[dict[str, dict[str, str]]]:
    """Sets of variables by name, as operator/src/job/inputs.rs and the clouds' webhooks give them to a pod."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(keys / "tls.crt", keys / "tls.key")
    Google.key = keys / "tls.key"
    authority = (keys / "ca.crt").read_text()

    def google_key(file: str) -> dict[str, str]:
        key = {"private_key": (keys / file).read_text(), "private_key_id": "1", "client_email": "dummy@example.com"}
        return {"GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(key | {"type": "service_account"})}

    with serve(Google, tls) as google, serve(Tokens, tls) as entra, serve(Tokens) as metadata, serve(Proxy) as proxy:
        # Like the real one, `localhost` is not to be asked through the proxy.
        metadata_host = metadata.replace("127.0.0.1", "localhost")
        yield {
            "azure": {
                "AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT,
                "AZURE_STORAGE_ENDPOINT": f"https://{azurite}/{ACCOUNT}",
                "AZURE_AUTHORITY_HOST": f"https://{entra}/",
                "IDENTITY_ENDPOINT": f"http://{metadata}",
            },
            "azure key": {"AZURE_STORAGE_ACCOUNT_KEY": f"{ACCOUNT_KEY}\n"},
            "azure wrong": {"AZURE_STORAGE_ACCOUNT_KEY": base64.b64encode(b"another").decode()},
            "azure identity": {
                "AZURE_CLIENT_ID": "client",
                "AZURE_TENANT_ID": "tenant",
                "AZURE_FEDERATED_TOKEN_FILE": str(keys / "token"),
            },
            "gcs": {
                "GOOGLE_BASE_URL": f"https://{google}",
                "GCE_METADATA_HOST": metadata_host,
                "GCE_METADATA_IP": metadata_host,
            },
            "gcs key": google_key("tls.key"),
            "gcs wrong": google_key("ca.key"),
            "gcs identity": {},
            "s3": {"AWS_METADATA_ENDPOINT": f"http://{metadata}"},
            "s3 key": {"AWS_ACCESS_KEY_ID": ACCOUNT, "AWS_SECRET_ACCESS_KEY": ACCOUNT_KEY},
            "direct": {"STORE_CA": authority},
            "proxy": {"PROXY_URL": f"http://{PROXY_USER}@{proxy}\n", "PROXY_CA": authority},
        }
