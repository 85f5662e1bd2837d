"""The guide's first drill gives the same results in a container with Docker's defaults as outside."""

import re
import subprocess
import sys
import sysconfig
from zipfile import ZipFile

import pytest

from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.pages import DOCS, ROOT, examples
from tests.programs.containers import images

pytestmark = pytest.mark.takes_long

ORDINARY_USER = "1000:1000"


def verdicts(output):
    return sorted(re.findall(r"^test_(\w+)\.py\S+ +(\w+).*?  ((?:not )?recovered\S*) ", output, re.MULTILINE))


def without_numbers(text):
    return re.sub(r"\d[\d,]*", "N", text)


@pytest.mark.slow
def test_an_ordinary_user_gets_the_same_verdicts_from_the_wheel(engine, tmp_path):
    careful = (ROOT / "examples" / "test_redis_drill.py").read_text()
    careless = careful.replace(", retry=retry", "")
    project, installed = tmp_path / "project", tmp_path / "installed"
    project.mkdir()
    (project / "test_careful.py").write_text(careful)
    (project / "test_careless.py").write_text(careless)
    (project / "pytest.ini").write_text(f"[pytest]\naddopts = -n2 -pno:cacheprovider {DISABLED_PLUGINS}\n")
    build = [sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={tmp_path}"]
    subprocess.run(build, cwd=ROOT, capture_output=True, check=True)
    with ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(installed)
    mounts = {project: "/project", installed: "/installed", sysconfig.get_path("purelib"): "/libraries"}
    # The daemon of `.ci/run` has no bridge. A container's permissions do not depend on that.
    options = ["--rm", "--network=none", f"--user={ORDINARY_USER}", "--workdir=/project"]
    options += [f"--volume={source}:{target}:ro" for source, target in mounts.items()]
    options += ["--env=PYTHONPATH=/installed:/libraries", images.make_workstation(engine)]
    commands = [
        [engine.path, "run", *options, "python", "-m", "pytest", "--cutheal-bundles=/tmp/bundles"],
        [sys.executable, "-m", "pytest", f"--cutheal-bundles={tmp_path / 'bundles'}"],
    ]
    runs = [
        subprocess.Popen(argv, cwd=project, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        for argv in commands
    ]
    inside, outside = (run.communicate()[0] for run in runs)
    assert verdicts(inside) == verdicts(outside), inside + outside
    assert [row for row in verdicts(inside) if row[-1] != "recovered"] == [
        ("careless", "switchover", "not recovered")
    ]
    assert "1 failed, 9 passed" in inside
    failure = examples(DOCS / "guides" / "failover.md", "text")[0]
    assert [
        line for line in without_numbers(failure).splitlines() if line not in without_numbers(outside)
    ] == []
    assert len(re.findall(r"^cutheal: systems run in proxy mode", inside, re.MULTILINE)) == 1, inside
