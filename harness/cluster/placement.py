"""What decides the addresses of a cluster, so that another run can give its cluster the same ones."""

from msgspec import Struct


class Placement(Struct, frozen=True):
    """The seed and the reserved addresses of a cluster. Bundles store these field names.

    Args:
        seed: Chooses the subnet in namespace mode, and the secret that the nodes share.
        reserved: In proxy mode, the addresses that were reserved for the start, in order. Each comes with the
            port that was asked for, or 0 for any.
    """

    seed: int
    reserved: tuple[tuple[int, str], ...] = ()
