"""Starts and stops the process of one node, and prepares it for reuse.

Every change of the process's state is also applied to the node's links. Otherwise a dead node would look like
an open port, because its proxy would still accept connections.
"""

import re
import shutil
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import structs

from cutheal.execution.clock import monotonic
from cutheal.execution.ctrl_c import interrupt_deferred
from cutheal.harness.cluster.nodes.crashes import NodeCrashes
from cutheal.harness.cluster.nodes.data_directory import copy_directory, empty_directory
from cutheal.harness.cluster.nodes.environment import with_journal
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.journal import NodeJournal
from cutheal.harness.cluster.nodes.private_tmp import PrivateTmp
from cutheal.harness.cluster.nodes.restarts import NodeRestarts
from cutheal.harness.cluster.nodes.startup import (
    boot_timeout_hint,
    boot_timeout_s,
    last_log_line,
    startup_status,
    with_progress,
)
from cutheal.harness.cluster.nodes.state import NodeState
from cutheal.harness.faults.active import record_instant_fault
from cutheal.harness.faults.facts import NO_NEW_VERSION, FaultFacts, FaultKind
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.logs.log_tail import last_lines
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.logs.watched_logs import WatchedLogs
from cutheal.harness.machine.processes import Exit, Launch, Process, ProcessDied
from cutheal.harness.machine.processes.launch_spec import ContainerRef, NamespaceSpec
from cutheal.harness.machine.processes.process import EXIT_REAL_S, ProcessState
from cutheal.harness.machine.processes.users import hand_over, login_variables
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.network.modes import proxies_of
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs import placeholders, protocol
from cutheal.harness.programs.container_status import ContainerReport
from cutheal.harness.programs.files import write_files
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Observed, ProgramError, View
from cutheal.harness.resolver.clusters import Description
from cutheal.harness.resolver.upgrades import new_program_of, resolve_upgrade
from cutheal.output import masking

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BEFORE_WITHIN_REAL_S = 300.0
"""Migrations take far longer than a start."""

BEFORE_LINES_MAX = 150
"""A bundle has no log of a node that never started, so the error of `before=` shows a whole traceback."""

SERVICE_STOP_REAL_S = 60.0
"""A service manager signals all processes after about this long, for which `pg_ctl stop` waits too."""


class NodeLifecycle:
    """The life of one node's process. `observed` is what the node's program sees of it."""

    def __init__(self, node: NodeState, launcher: Launcher, observed: Observed) -> None:
        self._node = node
        self.before_process: Process | None = None
        """The `before=` command while it runs. A proxy holds back the connections of an unknown process."""
        self.before_fault: Callable[[], None] = lambda: None
        """Called before the node is stopped or paused, which is a fault to the other nodes."""
        self.journal = NodeJournal(node.log.path)
        self.environment: Mapping[str, str] = {}
        """The variables that the test had when the cluster started."""
        self.has_inherited = False
        """Whether a process of the node has got the test's environment."""
        self.awaits_forming = False
        """Whether `form=` has yet to finish. What `data=` and `members=` read may not exist until then."""
        self.ready_at = 0.0
        """The CLOCK_MONOTONIC time at which a wait has last found the node to be ready."""
        self.reset_watchers: list[Callable[[NodeState, bool], None]] = []
        """Called with True when the node's data is wiped, and with False before each new process starts."""
        self._launcher = launcher
        self._observed = observed
        self._command: str | None = None
        self._tmp = PrivateTmp(node.data_dir)
        self.restarts = NodeRestarts(node, self._notice_exit, self._respawn)
        self.crashes = NodeCrashes(node, self.on_exit, self.restarts)

    def launch(self) -> Launch:
        """Write the program's files, and return the description of the process for the launcher."""
        launch = self._describe_process()
        if self._node.spec.is_users and not launch.container:
            launch = with_journal(launch, self.journal.path)
        return self._place(launch)

    def _place(self, launch: Launch) -> Launch:
        placed = self._node.links.place(launch)
        return self._tmp.give_to(placed) if self._node.spec.private_tmp else placed

    def run_before(self, command: Sequence[str]) -> None:
        """Run a command as the node's own process would run. Raises ProgramError unless it succeeds."""
        node = self._node
        executable, *arguments = (placeholders.fill(str(word), self._launch_plan()) for word in command)
        found = shutil.which(executable)  # The process starts in another directory.
        argv = (str(Path(found).absolute()) if found else executable, *arguments)
        launch = structs.replace(
            self._describe_process(), argv=argv, entry=None, preload=(), is_service=False
        )
        self.before_process = process = self._launcher.spawn(self._place(launch))
        try:
            self.announce_process()
            end = process.wait(max(BEFORE_WITHIN_REAL_S, node.spec.boot_real_s or 0))
        finally:
            self.before_process = None
            process.kill()
        if end.status != 0:
            output = last_lines(node.log.path, BEFORE_LINES_MAX)
            end = structs.replace(end, name=f"the command for {node.name}", last_lines=output)
            raise ProgramError(f"before={list(command)!r} has failed: {ProcessDied(end)}")
        node.log_start = node.log.mark()

    def _describe_process(self) -> Launch:
        node = self._node
        start = node.spec.program.start(self._launch_plan())
        write_files(node.data_dir, start.files)
        given = repr((start.argv, start.env, start.files))
        masking.learn_from(given)
        masking.learn_settings(dict(start.env))
        node.is_told_port = re.search(rf"\b{node.local_plan.port}\b", given) is not None
        if start.user:
            start = replace(start, env=(*login_variables(start.user), *start.env))
        if node.spec.is_users and start.inherit_env and not start.engine:
            self.has_inherited = True
            start = replace(start, env=(*self.environment.items(), *start.env), inherit_env=False)
        if start.user:
            node.log.path.touch()  # A server may open it again, as /dev/stdout.
            names = [Path(name) for name, _ in start.files]
            created = [node.data_dir / path for name in names for path in (name, *name.parents)]
            hand_over([node.data_dir, node.log.path, *created], start.user)
        if node.part and not node.spec.is_users and not start.engine:
            # Under root, other users can pass through the run's directory, to a server's data and sockets.
            node.data_dir.chmod(0o700)
            node.log.path.touch()
            node.log.path.chmod(0o600)
        node.is_command = start.entry is None or bool(start.engine)
        node.working_directory = start.cwd
        self._command = None if start.entry else start.argv[0]
        return Launch(
            name=node.name,
            log_path=node.log.path,
            argv=start.argv,
            entry=start.entry,
            env=start.env,
            inherit_env=start.inherit_env,
            user=start.user,
            cwd=start.cwd,
            preload=start.preload,
            mount_setup=node.disk.mount_step if node.disk and not start.engine else (),
            container=ContainerRef(start.engine, node.plan.container) if start.engine else None,
        )

    def adopt_process(self, process: Process) -> None:
        """Take over the process that was started from `launch`."""
        node = self._node
        node.disturbed = node.last_process is not None
        node.last_process = process
        self.crashes.follow(self._command)
        self.restarts.on_start()
        node.set_condition(ProcessState.RUNNING)

    def announce_process(self) -> None:
        """Tell the proxies of a new process, because they hold back the connections of an unknown one."""
        if proxies := proxies_of(self._node.links):
            proxies.refresh_processes()

    def _notice_exit(self) -> None:
        self.crashes.notice()

    def _respawn(self) -> None:
        """Replace a process that has exited, for the restart policy. The node's condition does not change."""
        node = self._node
        self.journal.before_respawn()
        self._begin_log()
        self._announce_reset(is_wipe=False)
        process = self._launcher.spawn(self.launch())
        process.earlier_restarts = node.process.earlier_restarts + 1
        self.crashes.follow_restart(process, self._command)
        self.announce_process()

    def _begin_log(self) -> None:
        self._node.log_start = self._node.log.mark()
        self._node.log_searches = {}

    def _announce_reset(self, *, is_wipe: bool) -> None:
        for watcher in list(self.reset_watchers):
            watcher(self._node, is_wipe)

    def wipe(self) -> None:
        """Remove all data of a node that is down."""
        node = self._node
        node.process.wipe()
        if node.disk:
            node.disk.forget()
        empty_directory(node.data_dir)
        self._tmp.wipe()
        since, _ = node.conditions[-1]
        node.wipe_times.add(since)
        self._announce_reset(is_wipe=True)

    def start(self, spec: NodeSpec) -> None:
        """Start a node that is down, and return as soon as its process is running."""
        node = self._node
        if spec.program is not node.spec.program:
            self._replace_program(spec)
        self._begin_log()
        self._announce_reset(is_wipe=False)
        if node.links.uses_namespaces:
            node.links.require_hosts("restart").power_on(node.name)
        with interrupt_deferred(), node.waking:
            self.adopt_process(self._launcher.spawn(self.launch()))
            node.links.node_started(node.name)

    def on_ready(self) -> str:
        """Find the server of a ready node, and the port of a container. Return any note about the latter."""
        node = self._node
        report = ContainerReport.read(node.plan.stage_path)
        if report.port:
            if report.port != node.local_plan.port:
                node.address = f"{node.local_plan.host}:{report.port}"
                node.local_plan = _with_address(node.local_plan, node.address)
                node.plan = node.links.reached(_with_address(node.plan, node.address))
                node.client.discard()
            node.links.listening(node.name)  # This also starts forwarding the node's ports.
        self.crashes.on_ready()
        self.ready_at = monotonic()
        return report.note

    def retire(self) -> None:
        """Stop the node permanently, with SIGTERM if it is able to handle that."""
        node = self._node
        with self.restarts.held():
            self.stop(by_force=not (node.is_running and node.process.is_alive))
        node.clock.on_exit()
        node.set_condition(ProcessState.REMOVED)
        node.client.close()

    def dump_stacks(self) -> None:
        """Make the process write its stacks to its log. Only Python programs that we forked support this."""
        node = self._node
        if node.is_running and not node.is_command:
            with self.restarts.held(), self.restarts.tolerating_exit():
                node.process.signal(signal.SIGUSR1)

    def check_disk(self) -> None:
        """Raise ProcessDied if the disk's server has exited, so that the node is not blamed for that."""
        if self._node.disk:
            self._node.disk.process.raise_if_dead()

    def share_files(self, home: NamespaceSpec) -> tuple[NamespaceSpec, tuple[str, ...]]:
        """Return the namespaces and the first step with which another command sees the node's files.

        While the node is alive, the command shares its mount, because each mount has its own page cache.
        """
        node = self._node
        if node.spec.private_tmp:
            home = self._tmp.mounted_in(home)
        if node.disk is None:
            return home, ()
        if node.process.is_alive:
            return structs.replace(home, mounts_pid=node.process.pid), node.disk.join_step
        return home, node.disk.mount_step

    def reset_for_reuse(self, mark: Mark) -> None:
        """Truncate the log to the mark and clear the node's history, so that the next test finds it new."""
        node = self._node
        node.log.cut_back(mark)
        self.journal.on_log_truncated(mark)
        node.log_searches.clear()
        node.clear_history()

    def restore_data(self, copy: Path) -> None:
        """Replace the node's data with a copy. The node must be down."""
        empty_directory(self._node.data_dir)
        self._tmp.wipe()
        copy_directory(copy, self._node.data_dir)

    def prepare_upgrade(self, new: Description, *, keeps_data: bool = True) -> NodeSpec:
        """Return the node's spec with the program that is meant for it. The node is not affected.

        Raises:
            ProgramError: There is no such program, or the node cannot be restarted with it.
        """
        node = self._node
        program = new_program_of(new, node.specs[0], node.on_progress)
        if program is node.spec.program:
            return node.spec
        return resolve_upgrade(
            node.spec, program, self._launch_plan(), node.on_progress, keeps_data=keeps_data
        )

    def stop(self, *, by_force: bool, stop_signal: int = signal.SIGTERM) -> Exit:
        """Kill the node or shut it down, and wait for the exit, which other threads do not take for a crash.

        A server whose service signals only its main process is stopped that way, unless `stop_signal` is
        another signal than that service's or SIGTERM.
        """
        node = self._node
        main_signal = node.spec.main_signal
        self.crashes.settle(includes_start=False)
        with self.expecting_silence(ProcessState.KILLED if by_force else ProcessState.TERMINATED):
            self.journal.before_stop()
            node.stopping = node.process
            if by_force:
                node.process.kill()
            elif main_signal and stop_signal in (signal.SIGTERM, main_signal):
                self._stop_service(main_signal)
            elif stop_signal == signal.SIGTERM:
                node.process.terminate()
            else:
                with self.restarts.tolerating_exit():
                    node.process.signal(stop_signal)
            # A slow sync may finish only after SIGKILL, or the node could still acknowledge that write.
            with node.disk_at_full_speed() if by_force else nullcontext():
                end = node.process.wait(EXIT_REAL_S) if by_force else self._await_termination()
        self.crashes.examine_stop(end, was_killed=by_force)
        return end

    def stop_main_first(self, grace_real_s: float) -> bool:
        """Send SIGTERM to the main process, and SIGKILL to all later. Return whether the first was enough."""
        node = self._node
        node.process.wait_signalable()
        self.crashes.settle(includes_start=False)
        with self.expecting_silence(ProcessState.TERMINATED):
            self.journal.before_stop()
            process = node.stopping = node.process
            process.terminate_main()
            with suppress(WaitTimeout):
                process.wait(grace_real_s)
                return True
            process.kill()
            with node.disk_at_full_speed():
                process.wait(EXIT_REAL_S)
        return False

    def _stop_service(self, main_signal: int) -> None:
        """Signal the main process, and send SIGTERM to the rest once it has exited or has taken too long."""
        process = self._node.process
        if main_signal == signal.SIGTERM:
            process.terminate_main()
        else:
            with suppress(ProcessDied):  # As after SIGTERM, `examine_stop` decides whether that is a crash.
                process.signal(main_signal)
        with suppress(WaitTimeout):
            process.wait_main(SERVICE_STOP_REAL_S)
        process.terminate()

    def _await_termination(self) -> Exit:
        """A server that is slow to start is slow to shut down too, and gets the signal a second time.

        PostgreSQL replaces a helper that the first signal has ended, and may then wait for it forever.
        """
        process, limit_real_s = self._node.process, self._node.spec.boot_real_s or 0
        if limit_real_s <= EXIT_REAL_S:
            return process.wait(EXIT_REAL_S)
        with suppress(WaitTimeout):
            return process.wait(EXIT_REAL_S)
        process.terminate()
        return process.wait(limit_real_s - EXIT_REAL_S)

    @contextmanager
    def expecting_silence(self, outcome: ProcessState | None = None) -> Iterator[None]:
        """Stop expecting probe responses before a signal is sent. Another thread may be verifying a cut.

        Args:
            outcome: The node's condition once it has exited, if the signal is meant to end it.
        """
        node = self._node
        self.before_fault()
        node.links.set_condition(node.name, ProcessState.PAUSED)
        is_first_stop = outcome is not None and self.crashes.expect_stop(outcome)
        try:
            yield
        except BaseException as error:  # The process may still be running.
            is_interrupt = not isinstance(error, Exception)  # Ctrl-C, or the timeout of a test
            if is_first_stop and not (is_interrupt and node.stopping is node.process):
                self.crashes.cancel_stop()
            node.stopping = None
            if node.is_running:
                node.links.set_condition(node.name, ProcessState.RUNNING)
            raise

    def on_exit(self, condition: ProcessState) -> None:
        """Record that the process has exited, and refuse connections to the node."""
        node = self._node
        node.disturbed = True
        node.clock.on_exit()
        node.set_condition(condition)
        node.client.close()
        node.links.node_died(node.name)

    def await_restart(self) -> bool:
        """Wait until the node is ready. Return False instead if a fault may keep it from that."""
        if not self._node.links.no_faults_active() or self._node.armed_triggers:
            return False
        self.wait_ready()
        return True

    def wait_ready(self) -> None:
        """Wait until the node is ready. Raises ProcessDied and WaitTimeout."""
        try:
            self._poll_until_ready()
        except ProcessDied:
            self.crashes.take_latest()  # It is reported here, and must not be again at the end of the test.
            raise

    def outline_or_reason(self) -> View | str:
        """Return the node's view, without its data if possible, or the reason why it did not respond."""
        return self.view_or_reason(with_data=False)

    def view_or_reason(self, *, with_data: bool) -> View | str:
        """Return the node's view, or the reason why it did not respond."""
        process = self._node.last_process
        if process and self.restarts.will_replace(process):  # Its log may still say that it is ready.
            return f"{process.exit}, and is about to be restarted"
        spec = self._node.spec
        outline = spec.readiness if self.awaits_forming and spec.readiness else spec.outline
        read = spec.program.view if with_data or outline is None else outline
        with outside_hosts():
            return protocol.read_or_reason(spec.program, partial(read, self._observed))

    def _launch_plan(self) -> NodePlan:
        """Return the node's current configuration, with the addresses that its own process uses."""
        local = self._node.local_plan
        return replace(
            self._node.plan,
            listen_address=local.listen_address,
            peer_address=local.peer_address,
            ports=local.ports,
        )

    def _replace_program(self, spec: NodeSpec) -> None:
        """Make the next start use another program, and record that. The node must be down."""
        node = self._node
        node.process.discard()
        label, facts = _describe_replacement(node.spec, spec)
        node.specs.append(spec)
        node.client.discard()
        node.upgrade_times.append(monotonic())
        record_instant_fault(label, node.on_fault, facts=facts)

    def _poll_until_ready(self) -> None:
        node = self._node
        timeouts = node.log.timeouts
        within_s = boot_timeout_s(node.spec, timeouts.time_scale)
        logs = WatchedLogs({node.name: node.log}, [node.name])

        def is_ready(view: View | str) -> bool:
            return isinstance(view, View) and view.ready

        def describe(view: View | str) -> str:
            return startup_status(node, view) + last_log_line(node.name, node.log)

        def raise_if_dead() -> None:
            self.crashes.notice()
            process = node.process
            if not process.is_alive and not self.restarts.will_replace(process):
                process.raise_if_dead()

        wait_for(
            f"{node.name} {node.spec.program.ready_when}",
            self.outline_or_reason,
            with_progress(is_ready, node.name, describe, node.on_progress, logs),
            timeouts.real_s(within_s),
            describe=lambda view: describe(view) + boot_timeout_hint(node, view, within_s) + logs.summary(),
            interrupt=raise_if_dead,
            stalled_s_since=timeouts.stalled_s_since,
        )
        self.on_ready()


def _describe_replacement(old: NodeSpec, new: NodeSpec) -> tuple[str, FaultFacts]:
    """Return the label and the facts of a change of program. Only a new version or name is an upgrade."""
    node, name, version = new.name, new.program.name, new.version
    is_new_version = version is not None and version != old.version
    if is_new_version or name != old.program.name:
        target = version if is_new_version else name
        return f"upgrade {node} to {target}", FaultFacts(FaultKind.UPGRADE, nodes=(node,), detail=target)
    # The name is often that of the executable, so a program that states no version may have either change.
    target = f"another configuration of {version}" if version else f"another variant of {name}"
    facts = FaultFacts(FaultKind.UPGRADE, nodes=(node,), state=NO_NEW_VERSION, detail=target)
    return f"restart {node} with {target}", facts


def _with_address(plan: NodePlan, address: str) -> NodePlan:
    return replace(plan, client_address=address, listen_address=address, peer_address=address)
