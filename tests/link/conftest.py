import socket
from contextlib import ExitStack

import pytest

from tests.fixtures.conftest import inner, link_server  # noqa: F401
from tests.link.ends import Ends, accept_and_close


@pytest.fixture
def make_ends():
    """Return a function that puts a link, made by the function that it is given, before a new listener."""
    with ExitStack() as stack:

        def make(link_to, listener=None):
            listener = stack.enter_context(listener or socket.create_server(("127.0.0.1", 0)))
            link = link_to(listener.getsockname())
            accept_and_close(listener)
            return Ends(listener, link, stack)

        yield make


@pytest.fixture
def ends(make_ends, link):
    return make_ends(link)


@pytest.fixture
def needs_packet_drop(_cutheal_links):
    if reason := _cutheal_links().why_no_packet_drop():
        pytest.skip(reason)
