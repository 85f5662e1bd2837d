"""The error for a machine on which namespace mode does not work."""

from cutheal.errors import CuthealError


class NamespacesUnavailable(CuthealError):
    """This machine does not let the current user create network namespaces.

    The message names the step that failed, and the setting or option that allows it.

    Example:
        try:
            cluster = cluster_factory(program=ZOOKEEPER)  # a program with netns=True
        except NamespacesUnavailable as error:
            pytest.skip(str(error))
    """
