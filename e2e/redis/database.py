"""Databases and their user, set up as the manual says."""

from deployment import Deployment, User


def create(cluster: Deployment, *numbers: int) -> User:
    """Create databases, and a user who may only use them."""
    for number in numbers:
        cluster.ctl("cache", "ns", "create", f"redis-{number}", "--one-shard", "--max-value-bytes", str(16 << 20))
    return cluster.user("app", *(f"cache use redis-{number}" for number in numbers))


def python_url(cluster: Deployment, user: User) -> str:
    """redis-py reads no variable for the CA."""
    return f"{user.environment['REDIS_URL']}?ssl_ca_certs={cluster.ca}"
