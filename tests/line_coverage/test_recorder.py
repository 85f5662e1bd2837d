import signal
import subprocess
import sysconfig
import venv
from pathlib import Path

from tests.line_coverage.records import Records

SOURCE = """\
import os
if os.fork() == 0:
    in_the_child = True
    os.kill(os.getpid(), 9)
    never = True
os.wait()
os.kill(os.getpid(), 9)
"""


def test_killed_and_forked_processes_count_until_their_source_changes(tmp_path):
    source, environment = tmp_path / "harness" / "killed.py", tmp_path / "environment"
    source.parent.mkdir()
    source.write_text(SOURCE)
    venv.create(environment, symlinks=True)
    records = Records(tmp_path, tmp_path / "records")
    records.install(Path(sysconfig.get_path("purelib", "venv", {"base": str(environment)})))
    ran = subprocess.run([environment / "bin" / "python", source], env={}, check=False)
    assert ran.returncode == -signal.SIGKILL
    assert records.lines() == {str(source): {1, 2, 3, 4, 6, 7}}
    source.write_text(f"# A new line.\n{SOURCE}")
    assert records.lines() == {str(source): set()}
