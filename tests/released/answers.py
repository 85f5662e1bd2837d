"""An application with unusual responses. Its tests are elsewhere, because their imports are slow."""

import gzip
import json
from typing import Any


def make_app(_node: object) -> Any:
    """Return an application whose responses need the features of a full HTTP client."""

    def app(environ: dict[str, Any], start_response: Any) -> list[bytes]:
        path, headers = environ["PATH_INFO"], [("Content-Type", "application/json")]
        body = json.dumps({"tea": "thé"}, ensure_ascii=False).encode()
        status = "200 OK"
        if path == "/packed":
            headers, body = [*headers, ("Content-Encoding", "gzip")], gzip.compress(body)
        elif path == "/latin":
            headers = [("Content-Type", "application/json; charset=iso-8859-1")]
            body = body.decode().encode("latin-1")
        elif path == "/session" and "HTTP_COOKIE" not in environ:
            status = "403 Forbidden" if sessions else status
            headers.append(("Set-Cookie", "guest=1"))
            sessions.append(path)
        elif path == "/choosy" and "HTTP_ACCEPT" not in environ:
            status = "406 Not Acceptable"
        start_response(status, headers)
        return [body]

    sessions: list[str] = []
    return app
