"""Points AWS's SDKs at a node.

Invariant: they get dummy keys and a loopback endpoint, and never look for the user's credentials or a metadata service.
"""

import os
from typing import Any

import boto3
from botocore.config import Config


def environment(address: str) -> dict[str, str]:
    """Return this process's environment, with all that concerns AWS replaced."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "MOTO_"))}
    return kept | {
        "AWS_ENDPOINT_URL": f"http://{address}",
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "NO_PROXY": "127.0.0.1",
        "no_proxy": "127.0.0.1",
    }


def client(address: str, *, scheme: str = "http", config: Config | None = None, **options: Any) -> Any:
    """Return a client that does not retry, unless `config` says so."""
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    options = {"aws_access_key_id": "dummy", "aws_secret_access_key": "dummy", "region_name": "us-east-1"} | options
    base = Config(retries={"total_max_attempts": 1}, proxies={})
    return boto3.client("sqs", endpoint_url=f"{scheme}://{address}", config=base.merge(config or Config()), **options)
