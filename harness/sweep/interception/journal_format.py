"""The journal: a file in memory to which the test processes append, and which the proxy reads.

A process appends an entry before it sends, and does not wait for anything. When the bytes reach the proxy,
the entry is therefore already there, and a request costs no round trip. Each entry is one atomic write.
"""

import signal
import socket
import struct

JOURNAL_VARIABLE = "CUTHEAL_SWEEP_JOURNAL"
STACK_DUMP_VARIABLE = "CUTHEAL_SWEEP_STACK_DUMP"
"""The environment variables with the paths of the journal and of the file for `faulthandler`."""

STACK_DUMP_SIGNAL = signal.SIGURG
"""This signal is ignored by default, so it is harmless in a process that has run another program since."""

ANNOUNCED_FLAG = getattr(socket, "MSG_CONFIRM", 0)
"""The filter does not suspend a send with this flag, which stream sockets ignore."""

HEADER = struct.Struct("=BIIQqQ")
"""The kind, the size of the payload that follows, the pid, the socket's inode, a size, and a stack's ID."""

PROCESS = 0
"""This process has the hooks."""
SCOPE = 1
"""The payload is the new scope, and the size is 1 if stacks are wanted."""
STACK = 2
"""The payload is the marshaled frames of the stack with this ID."""
SEND = 3
"""This many bytes, or `UNKNOWN_SIZE`, are about to be sent. The payload is the call IDs."""
UNSENT = 4
"""This many bytes of the last SEND, or `UNKNOWN_SIZE`, were not sent after all."""
ENTER = 5
"""Like SEND, for all that a C library sends until LEAVE."""
LEAVE = 6
CONNECT = 7
"""The thread whose ID is in the place of the inode is about to connect. The payload is the call IDs."""
SPAWN = 8
"""The process whose ID is in the place of the inode has been started. `NEXT_PROCESS` is about to be."""
RPC = 9
"""gRPC's own threads are about to call the method whose CRC-32 is in the place of the inode."""

UNKNOWN_SIZE = -1
NO_STACK = 0
NEXT_PROCESS = 0
