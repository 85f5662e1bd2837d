"""Installs the hooks when a command starts Python, and then runs the `sitecustomize` that this one hides.

Any Python that a start script calls runs this file, so it uses no recent syntax.
"""

import os
import sys

if __name__ == "sitecustomize":
    try:
        if hasattr(sys, "addaudithook"):
            __import__("_cutheal_journal").install()
    finally:
        _HERE = os.path.dirname(__file__)  # noqa: PTH120 - pathlib would slow every start down
        sys.path[:] = [entry for entry in sys.path if entry != _HERE]
    _THIS_MODULE = sys.modules.pop(__name__)
    __import__(__name__)  # If there is no other, `site` ignores the ImportError, as it always does.
