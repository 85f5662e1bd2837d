"""The examples on all pages pass, the output that they show is real, and every link resolves."""

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from cutheal import Cluster, Command, ExternalProgram
from tests.pages import PAGES, ROOT, examples, page, prose
from tests.plugin.conftest import InnerRun
from tests.released.pages import of_releases

LINK = re.compile(r"\[[^]]*\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#{1,6} (.+)$", re.MULTILINE)
README = ROOT / "README.md"


def links(text: str) -> list[str]:
    """Return the targets of a page's links, except those to other sites."""
    return [target for target in LINK.findall(text) if "://" not in target]


def anchors(path: Path) -> set[str]:
    """The anchor that GitHub gives to each heading: no punctuation, hyphens for spaces."""
    headings = [re.sub(r"[^\w\- ]", "", heading.lower()) for heading in HEADING.findall(prose(path))]
    return {heading.replace(" ", "-") for heading in headings}


def leads_somewhere(path: Path, link: str) -> bool:
    name, _, anchor = link.partition("#")
    target = (path.parent / name).resolve() if name else path
    return target.exists() and (not anchor or anchor in anchors(target))


@pytest.mark.parametrize(
    "path", sorted({*PAGES, *ROOT.glob("*.md")}), ids=lambda path: str(path.relative_to(ROOT))
)
def test_every_link_resolves(path: Path) -> None:
    found = links(prose(path))
    assert [link for link in found if not leads_somewhere(path, link)] == []


# The examples of the README and of all other pages are run as a reader would run them.


MISSING = re.compile(
    r"^_+ ERROR at setup of (\w+)\S* _+\nthere is no executable '(.+)' on PATH$", re.MULTILINE
)


@pytest.mark.slow
@pytest.mark.takes_long
def test_the_examples_of_all_pages_pass(
    inner: InnerRun, pytester: pytest.Pytester, subtests: "pytest.Subtests", monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each example, including those of released pages, runs in an empty directory with only the plugin.

    Identical examples run once. An example is skipped by name if its server is not installed.
    """
    found = of_releases() | {
        text: f"test_{'_'.join(path.relative_to(ROOT).with_suffix('').parts)}_{number}"
        for path in PAGES
        for number, text in enumerate(examples(path), 1)
    }
    pytester.makepyfile(**{name: text for text, name in found.items()})
    monkeypatch.setenv("HYPOTHESIS_STORAGE_DIRECTORY", str(ROOT / ".hypothesis"))  # has read our source
    done = inner("-q", "-rp")
    missing = MISSING.findall("\n".join(done.outlines))
    for example, server in missing:
        with subtests.test(example):
            pytest.skip(f"no {server} on PATH")
    assert done.parseoutcomes().keys() == {"passed", *["errors"][: len(missing)]}
    passed = {line.partition("[")[0] for line in done.outlines if line.startswith("PASSED ")}
    assert len(passed) + len(missing) == len(re.findall(r"^def test_", "".join(found), re.MULTILINE))


def test_the_reference_names_every_option_of_the_plugin(pytester: pytest.Pytester) -> None:
    """An option a user cannot find does not exist."""
    help_text = "\n".join(pytester.runpytest_inprocess("--help").outlines)
    (ours,) = re.findall(r"\(cutheal\):\n(.*?)\n\n", help_text, re.DOTALL)
    options = re.findall(r"^  (--cutheal-[a-z-]+)", help_text, re.MULTILINE)
    reference = page("reference/pytest.md")
    assert len(options) >= 8
    assert [option for option in options if f"| `{option}" not in reference] == []
    short = re.findall(r"short:\s+(--[a-z-]+)", ours)
    assert short
    assert [name for name in short if f"| `{name}` |" not in reference] == []


# The pages show what a reader will see.


@pytest.mark.skipif(not shutil.which("redis-server"), reason="no redis-server on PATH")
def test_the_link_example_of_the_readme_passes(
    inner: InnerRun, cluster_factory: Callable[..., Cluster]
) -> None:
    """It expects a Redis server of the reader's, so it gets one on a free port."""
    redis = ExternalProgram(Command(["redis-server", "--bind", "{host}", "--port", "{port}", "--save", ""]))
    (server,) = cluster_factory(program=redis, nodes=1).nodes
    example, *_ = examples(README, "py")
    inner(test=example.replace("127.0.0.1:6379", server.address)).assert_outcomes(passed=1)


def test_the_matrix_is_printed_as_on_the_page_on_links(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    c1, c2, c3 = (cluster.agent(name, services=["orders"]) for name in ("C1", "C2", "C3"))
    with cluster.partition([s1, s2, c1, c2], [s3, c3]):
        assert f"```text\n{cluster.links.matrix()}\n```" in page("reference/proxies.md")
