"""Checks which ready-made systems can start on this machine."""

from concurrent.futures import ThreadPoolExecutor

from cutheal.harness.cli.commands.doctor.finding import MachineFinding, needs_linux, warning
from cutheal.harness.programs.distributed import NotInstalled
from cutheal.harness.programs.protocol import ProgramError


def run_checks(*, has_namespaces: bool) -> list[MachineFinding]:
    """Return a finding for each system. Few projects need all, so one that is missing is no warning."""
    if finding := needs_linux("ready-made systems"):
        return [finding]
    from cutheal.systems import BY_NAME  # noqa: PLC0415 - other commands do not need it

    def check(name: str) -> MachineFinding:
        system, title = BY_NAME[name](), f"system {name}"
        try:
            system.programs("")
        except NotInstalled as missing:
            return MachineFinding(title, f"cannot start: {missing}")
        except ProgramError as unusable:
            seen, _, advice = str(unusable).partition("; ")
            return warning(title, f"cannot start: {seen}", advice or "repair its installation")
        verdict = "can start"
        if not has_namespaces:
            verdict = "cannot start without network namespaces" if system.netns else "can start in proxy mode"
        return MachineFinding(title, f"{verdict}: {system.installation()}")

    with ThreadPoolExecutor() as pool:  # Some servers take a second to print their version.
        return list(pool.map(check, BY_NAME))
