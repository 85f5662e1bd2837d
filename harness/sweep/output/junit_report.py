"""The JUnit XML report: one test case for each cause, and one for each call site without a finding."""

from collections import Counter
from xml.etree import ElementTree as ET

from cutheal.excerpt import printable
from cutheal.harness.sweep.output import phrases
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import WHY_NOT_TRIED, CallSite, FindingGroup, SiteStatus, WriteStatus

SUITE_NAME = "cutheal sweep"


def render_junit(review: Review) -> str:
    """Return a suite in which new findings fail, and accepted findings and untried call sites are skipped."""
    result = review.result
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", name=SUITE_NAME, time=f"{result.duration_real_s:.3f}")
    for group in result.groups:
        _add_group(suite, group, review)
    for group in result.notes:
        _add_group(suite, group, review, fails=review.is_strict)
    sites_with_findings = {finding.site.key for finding in result.findings + result.noted_findings}
    suspected_sites = {finding.site.key for finding in result.unconfirmed}
    unchecked = {
        write.site.key: write.reason for write in result.writes if write.status is WriteStatus.UNCHECKED
    }
    for outcome in result.sites:
        if outcome.site.key in sites_with_findings:
            continue
        case = _add_site(suite, outcome.site)
        if outcome.status is not SiteStatus.TRIED:
            ET.SubElement(case, "skipped", message=f"not tried: {WHY_NOT_TRIED[outcome.status]}")
        elif outcome.site.key in suspected_sites:
            ET.SubElement(case, "skipped", message="a suspected finding was not confirmed by a second run")
        elif reason := unchecked.get(outcome.site.key):
            ET.SubElement(case, "skipped", message=f"not checked: {reason}")
    _add_gaps(suite, review)
    counts = Counter(child.tag for case in suite for child in case)
    suite.set("tests", str(len(suite)))
    for attribute, tag in {"failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        suite.set(attribute, str(counts[tag]))
    ET.indent(root)
    return '<?xml version="1.0" encoding="utf-8"?>\n' + ET.tostring(root, encoding="unicode") + "\n"


def _add_gaps(suite: ET.Element, review: Review) -> None:
    result = review.result
    for operation in result.operations:
        if operation.blind_spots:
            name = printable(f"all checks of {operation.name}")
            case = ET.SubElement(suite, "testcase", classname=SUITE_NAME, name=name)
            ET.SubElement(
                case, "skipped", message="; ".join(map(phrases.describe_blind_spot, operation.blind_spots))
            )
    # A CI server that reads only this file must not take an unfinished sweep for a success.
    is_too_lax = result.leaves_out_most_tests or (review.is_strict and not result.is_complete)
    if result.is_interrupted or is_too_lax or not result.sites_with(SiteStatus.TRIED):
        case = ET.SubElement(suite, "testcase", classname=SUITE_NAME, name="sweep")
        ET.SubElement(case, "error", message=phrases.verdict(review))


def _add_group(suite: ET.Element, group: FindingGroup, review: Review, *, fails: bool = True) -> None:
    findings = review.new_in(group) or group.findings
    example = findings[0]
    case = _add_site(suite, example.site)
    if (entry := review.entry_for(example)) is None and not fails:
        ET.SubElement(case, "skipped", message=printable(f"note: {phrases.describe_note(findings)}"))
    elif entry is None:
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
    name = printable(f"{place} ({site.label}) [{site.key}]")
    module = printable(path.removesuffix(".py").replace("/", "."))
    return ET.SubElement(suite, "testcase", classname=module, name=name)
