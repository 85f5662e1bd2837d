"""What the systems that run on a Java virtual machine have in common."""

import os
from pathlib import Path

from cutheal.systems.software import Installation, Software

SOFTWARE = Software(
    name="Java",
    executables=["java"],
    install="apt install default-jre-headless",
    version_arguments=["-version"],
)

OPTIONS = (
    "-Xmx512m",
    "-XX:TieredStopAtLevel=1",  # A short run gains nothing from the optimizing compiler.
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",  # It would leave files in /tmp.
    "-Djava.io.tmpdir=.",  # ZooKeeper's script would split a path that has spaces.
    "-Djava.net.preferIPv4Stack=true",
)


def find_java() -> Installation:
    """Return the Java in JAVA_HOME, or else the one on PATH. Raises NotInstalled."""
    own = Path(os.environ.get("JAVA_HOME", "/nowhere"), "bin")
    return SOFTWARE.find(own if SOFTWARE.is_in(own) else None)
