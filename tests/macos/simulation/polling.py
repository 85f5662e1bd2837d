"""The rules of poll(). Source: `poll_nocancel` and `poll_callback` in bsd/kern/sys_generic.c.

A descriptor that is watched neither for reading nor for writing reports nothing, not even an error. The end
of the input counts as a hang-up, even after a half-close, and a descriptor that has hung up is not writable.
"""

import importlib
import select
import selectors
from contextlib import suppress

_POLLRDHUP = 0x2000
_READING = select.POLLIN | select.POLLPRI | select.POLLHUP
_ENDED = _POLLRDHUP | select.POLLHUP | select.POLLERR

_linux_poll = select.poll


def simulate():
    select.poll = _Poll
    importlib.reload(selectors)  # It has chosen epoll.


class _Poll:
    def __init__(self):
        self._poll = _linux_poll()
        self._wanted = {}

    def register(self, file, events=select.POLLIN | select.POLLPRI | select.POLLOUT):
        descriptor = _descriptor_of(file)
        self._wanted[descriptor] = events
        if events & (_READING | select.POLLOUT):
            self._poll.register(descriptor, events | (_POLLRDHUP if events & _READING else 0))
        else:
            self._forget(descriptor)

    modify = register

    def unregister(self, file):
        del self._wanted[_descriptor_of(file)]
        self._forget(_descriptor_of(file))

    def poll(self, timeout=None):
        return [
            (descriptor, select.POLLHUP | (self._wanted[descriptor] & select.POLLIN))
            if events & _ENDED
            else (descriptor, events)
            for descriptor, events in self._poll.poll(timeout)
        ]

    def _forget(self, descriptor):
        with suppress(KeyError):
            self._poll.unregister(descriptor)


def _descriptor_of(file):
    return file if isinstance(file, int) else file.fileno()
