"""Keeps other users of the machine out of cutheal's listeners, which loopback leaves open to all of them.

Every `Listener` asks the `Gate` of its event loop about each connection. The gate looks up the client's
socket, and with it the user. A client that has already closed its socket needs care:

- Until its FIN is acknowledged, which takes 40 ms, Linux 6.17 still reports its user. Earlier kernels report
  root, but also its cgroup, which differs between the logins and services of a machine.
- After that, or after a reset, nothing is known about it. Refusing it could lose the last message of an
  allowed client, so it passes wherever another user would gain nothing by that.
"""

import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import ClassVar

from cutheal.execution.clock import is_virtual
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.sockets import sock_diag
from cutheal.harness.machine.sockets.allowed_users import (
    Admission,
    id_of_unmapped_users,
    subordinate_ids,
    user_of_process,
)
from cutheal.harness.machine.sockets.socket_state import has_ended_without_data, original_destination
from cutheal.harness.machine.sockets.sockets import SocketAddress, SocketTable, listening_addresses

ROOT = 0

_RELAYING_HELPERS = ("port-forwarder", "guard", "embedded")
"""The names of the launcher's processes that relay connections."""


class Gate:
    """Decides whether callers are allowed. It belongs to one thread.

    Create it before the process enters a user namespace, where the kernel would hide the users from it.
    """

    admission: ClassVar[Admission] = Admission()
    """It applies to all gates of this process. The launcher and the link proxy set it when they start."""

    def __init__(self) -> None:
        self._table = _open_table()
        self._subordinate_ids = subordinate_ids(os.geteuid())
        self._allowed = {ROOT, os.geteuid()} - {id_of_unmapped_users()} | {*self.admission.named}
        self._pid_by_node_user: dict[int, int] = {}

    def admits(
        self,
        client: socket.socket,
        peer: SocketAddress,
        listener: SocketAddress,
        leads_to: SocketAddress | None,
    ) -> bool:
        """Return whether an accepted TCP connection may pass, and record it if not.

        A client that is no longer known passes if it has sent nothing, or if it has closed the connection in
        an orderly way, and every user could connect to `leads_to` directly.
        """
        if self._table is None:
            return True
        owner = self._table.owner(peer, listener)
        if owner is None and (dialed := original_destination(client)):
            owner = self._table.owner(peer, dialed)  # Behind NAT, the client's socket has that address.
        if owner and (owner.inode or _is_known_when_closed(owner, self._table)):
            return owner.user in self._allowed or self._allows(owner)
        if has_ended_without_data(client) or (owner and leads_to and not self._is_closed_port(leads_to)):
            return True
        self.admission.record_refusal(None)
        return False

    def admits_datagram(self, sender: SocketAddress, receiver: SocketAddress) -> bool:
        """Return False if a datagram is known to come from another user.

        A sender often closes its socket at once, which leaves no trace. Its datagram passes, because UDP is
        relayed only to ports that are open to every user anyway.
        """
        owner = self._table.owner(sender, receiver, socket.IPPROTO_UDP) if self._table else None
        return owner is None or not owner.inode or self._allows(owner)

    def close(self) -> None:
        """Release its netlink socket."""
        if self._table:
            self._table.close()

    def _allows(self, owner: sock_diag.Owner) -> bool:
        if owner.user in self._allowed or self._belongs_to_run(owner):
            return True
        self.admission.record_refusal(owner.user)
        return False

    def _is_closed_port(self, address: SocketAddress) -> bool:
        """Return whether cutheal listens at an address. It would take a relayed client for this user."""
        helpers = [pid for pid in self.admission.node_pids() if _process_name(pid) in _RELAYING_HELPERS]
        return address in listening_addresses([os.getpid(), *helpers])

    def _belongs_to_run(self, owner: sock_diag.Owner) -> bool:
        if owner.user == id_of_unmapped_users():  # That may be anyone, so only the process can tell.
            pids = linux.all_pids() if owner.user == os.geteuid() else self.admission.node_pids()
            return linux.socket_owner(owner.inode, pids) is not None
        return self._runs_a_node(owner.user) or any(owner.user in ids for ids in self._subordinate_ids)

    def _runs_a_node(self, user: int) -> bool:
        if user in self._pid_by_node_user and user_of_process(self._pid_by_node_user[user]) == user:
            return True
        for pid in self.admission.node_pids():
            if user_of_process(pid) == user:
                self._pid_by_node_user[user] = pid
                return True
        return False


def _open_table() -> SocketTable | None:
    """Return None where callers cannot be identified, and in a deterministic run, which has no other user."""
    if linux.LINUX and not is_virtual():
        with suppress(OSError):
            return SocketTable()
    return None


def _is_known_when_closed(owner: sock_diag.Owner, table: SocketTable) -> bool:
    """Return False if the kernel may attribute a closed socket to root only for lack of a user."""
    try:
        return owner.user != ROOT or (owner.cgroup is not None and owner.cgroup == table.own_cgroup)
    except OSError:  # Finding our own cgroup takes sockets, and no descriptor is left.
        return False


def _process_name(pid: int) -> str | None:
    with suppress(OSError):  # It has exited.
        return Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
    return None
