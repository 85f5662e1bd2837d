"""The JUnit XML report: one test case for each cause, each gap, and each call site that has neither."""

from collections import Counter, defaultdict
from xml.etree import ElementTree as ET

from cutheal.harness.sweep.output import phrases, review_phrases
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import CallSite, FindingGroup, SiteStatus
from cutheal.outcomes.verdicts import INCONCLUSIVE
from cutheal.output.excerpt import printable
from cutheal.output.masking import masked

SUITE_NAME = "cutheal sweep"


def render_junit(review: Review) -> str:
    """Return a suite in which new findings fail, new gaps are errors, and what is accepted is skipped."""
    result = review.result
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", name=SUITE_NAME, time=f"{result.duration_real_s:.3f}")
    for group in result.groups:
        _add_group(suite, group, review)
    listed = {finding.site.key for finding in result.findings} | {gap.site for gap in review.gaps}
    for outcome in result.sites_with(SiteStatus.TRIED):
        if outcome.site.key not in listed:
            _add_site(suite, outcome.site)
    _add_gaps(suite, review)
    counts = Counter(child.tag for case in suite for child in case)
    suite.set("tests", str(len(suite)))
    for attribute, tag in {"failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        suite.set(attribute, str(counts[tag]))
    for detail in root.iterfind(".//testcase/*"):
        detail.set("message", masked(detail.attrib["message"]))
        detail.text = detail.text and masked(detail.text)
    ET.indent(root)
    return '<?xml version="1.0" encoding="utf-8"?>\n' + ET.tostring(root, encoding="unicode") + "\n"


def _add_gaps(suite: ET.Element, review: Review) -> None:
    by_key = defaultdict(list)
    for gap in review.gaps:
        by_key[gap.key].append(gap)
    for key, gaps in by_key.items():
        name = printable(" ".join(filter(None, [gaps[0].kind, gaps[0].at, f"[{key}]"])))
        case = ET.SubElement(suite, "testcase", classname=SUITE_NAME, name=name)
        listing, *_ = phrases.listings(gaps)
        if entry := review.entry_for(gaps[0]):
            ET.SubElement(case, "skipped", message=printable(f"accepted: {entry.reason or listing.heading}"))
        else:
            error = ET.SubElement(case, "error", message=printable(INCONCLUSIVE + listing.heading))
            error.text = "\n".join(map(printable, phrases.gap_lines(listing, None)))
    if review.is_unfinished or review.failing_entries:
        case = ET.SubElement(suite, "testcase", classname=SUITE_NAME, name="sweep")
        ET.SubElement(
            case, "failure" if review.failing_entries else "error", message=review_phrases.verdict(review)
        )


def _add_group(suite: ET.Element, group: FindingGroup, review: Review) -> None:
    findings = review.new_in(group) or group.findings
    example = findings[0]
    case = _add_site(suite, example.site)
    if (entry := review.entry_for(example)) is None:
        message = printable(phrases.title(example))
        failure = ET.SubElement(case, "failure", type=example.kind.value, message=message)
        failure.text = "\n".join(map(printable, phrases.describe_group(group, findings, None)))
    else:
        reason = entry.reason or example.kind.heading
        ET.SubElement(case, "skipped", message=printable(f"accepted: {reason}"))


def _add_site(suite: ET.Element, site: CallSite) -> ET.Element:
    """Add a test case. Its name has no line number, so that a CI server can follow it from run to run."""
    path = site.frames[0].path if site.frames else SUITE_NAME
    place = site.frames[0].function if site.frames else site.endpoint or site.server.protocol
    name = printable(f"{place} ({masked(site.label)}) [{site.key}]")
    module = printable(path.removesuffix(".py").replace("/", "."))
    return ET.SubElement(suite, "testcase", classname=module, name=name)
