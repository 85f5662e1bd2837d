"""Runs nodecore with an address server in place of its members files (R16)."""

from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from cutheal import Nodecore, NodePlan


@dataclass(eq=False)
class AddressServer:
    """Serves the member lists that the harness writes, so that `add_node` and `remove_node` still work."""

    port: int = 0
    is_broken: bool = False
    failed_paths: list[str] = field(default_factory=list)
    files: dict[str, Path] = field(default_factory=dict)

    def respond(self, request: BaseHTTPRequestHandler) -> tuple[int, str]:
        if self.is_broken:
            self.failed_paths.append(request.path)
            return 500, ""
        return 200, self.files[request.path].read_text()


@dataclass(frozen=True, kw_only=True)
class NodecoreWithAddressServer(Nodecore):
    server: AddressServer

    def start(self, plan: NodePlan):
        self.server.files[f"/{plan.name}"] = Path(plan.members_file)
        start = super().start(plan)
        kept = [argument for argument in start.argv if not argument.startswith("--members-file")]
        return replace(
            start, argv=(*kept, f"--address-server=http://127.0.0.1:{self.server.port}/{plan.name}")
        )
