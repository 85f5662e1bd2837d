"""Checks which ready-made systems can start on this machine."""

from concurrent.futures import ThreadPoolExecutor

from cutheal.harness.cli.commands.doctor.finding import MachineFinding, absent, needs_linux, warning
from cutheal.harness.programs.distributed import NotInstalled
from cutheal.harness.programs.protocol import ProgramError


def run_checks(*, has_namespaces: bool) -> list[MachineFinding]:
    """Return a finding for each system."""
    if finding := needs_linux("ready-made systems"):
        return [finding]
    from cutheal.systems import BY_NAME  # noqa: PLC0415 - other commands do not need it

    def check(name: str) -> MachineFinding:
        system, title = BY_NAME[name](), f"system {name}"
        try:
            system.programs("")
        except NotInstalled as missing:
            return absent(title, f"cannot start: {missing}")
        except ProgramError as unusable:
            seen, _, advice = str(unusable).partition("; ")
            return warning(title, f"cannot start: {seen}", advice or "repair its installation")
        if system.netns and not has_namespaces:
            return absent(title, f"cannot start without network namespaces: {system.installation()}")
        verdict = "can start" if has_namespaces else "can start in proxy mode"
        return MachineFinding(title, f"{verdict}: {system.installation()}")

    with ThreadPoolExecutor() as pool:  # Some servers take a second to print their version.
        return list(pool.map(check, BY_NAME))
