"""The base class of cutheal's exceptions."""


class CuthealError(Exception):
    """The base class of every exception that cutheal defines.

    Example:
        try:
            cluster.wait_converged(within_s=20)
        except CuthealError as error:
            print(f"cutheal reported: {error}")
    """
