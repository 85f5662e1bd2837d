"""An application whose pages a test sets.

Each node imports this module. A test module would make it import pytest and cutheal at every start.
"""

import json


def make_app(_node):
    """Respond to a GET with the status, the body and the location that were last PUT to its path."""
    pages = {"/data": [200, "{}", ""], "/health": [200, "<html>ok</html>", ""]}

    def app(environ, start_response):
        path = environ["PATH_INFO"]
        status, body, location = pages.get(path, [404, '{"detail": "unknown"}', ""])
        if environ["REQUEST_METHOD"] == "PUT":
            pages[path], status = json.load(environ["wsgi.input"]), 200
        start_response(f"{status} Status", [("Location", location)])
        return [body.encode()]

    return app
