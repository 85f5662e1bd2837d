"""The contract that lets the HTTP event loop run request handlers itself.

The loop's thread serves all connections, so it must never block. It sets `this_thread.may_block` to False.
Code that would have to wait for a peer, for Raft or for a busy core then raises `WouldBlock`, and the loop
retries the request on a worker thread.
"""

import threading


class WouldBlock(BaseException):
    """The request cannot complete without blocking, and this thread must not block. It is safe to retry.

    This is not an `Exception`, because a handler of errors would catch that and send a 500.
    """


class _ThreadState(threading.local):
    may_block = True


this_thread = _ThreadState()
