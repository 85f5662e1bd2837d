"""Installs the hooks when a command starts Python, and removes its own traces before the application runs.

It then runs the `sitecustomize` that it has hidden. Any Python runs this file, so it uses no recent syntax.
"""

import os
import sys

if __name__ == "sitecustomize":
    _HERE = os.path.dirname(__file__)  # noqa: PTH120 - pathlib would slow every start down
    _MODULES = dict(sys.modules)  # This also keeps the module itself alive.
    del os.environ["PYTHONPATH"]
    if "CUTHEAL_PYTHONPATH" in os.environ:
        os.environ["PYTHONPATH"] = os.environ.pop("CUTHEAL_PYTHONPATH")
    if hasattr(sys, "addaudithook"):
        __import__("_cutheal_journal").install()
    os.environ.pop("CUTHEAL_JOURNAL", None)
    sys.path.remove(_HERE)
    sys.path_importer_cache.pop(_HERE, None)
    for _name in {__name__} | (set(sys.modules) - set(_MODULES)):
        del sys.modules[_name]
    __import__(__name__)  # If there is no other, `site` ignores the ImportError, as it always does.
