"""`pytest --cutheal-sweep`: run a project's existing tests again, with one network fault per call site."""
