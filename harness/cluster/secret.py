"""The secret that the nodes of a cluster share, which they get as `NodePlan.identity`."""

from base64 import urlsafe_b64encode
from hashlib import sha256


def cluster_secret(seed: int) -> str:
    """Derive the secret from a cluster's seed. It is a valid Fernet key, so it can also encrypt traffic."""
    return urlsafe_b64encode(sha256(str(seed).encode()).digest()).decode()
