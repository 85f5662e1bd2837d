import json
from pathlib import Path

import pytest
import web


@pytest.fixture
def observed(request):
    """Save what each run of a test has seen. The first run is the one with the fault."""
    web.errors.clear()
    values = {"errors": web.errors}
    yield values
    with Path("observed.jsonl").open("a") as file:
        print(json.dumps([request.node.callspec.id, values]), file=file)
