"""The self-contained HTML report. Jinja2 escapes all text, which comes from the tests and is untrusted."""

from pathlib import Path

from jinja2 import ChoiceLoader, FileSystemLoader, StrictUndefined

from cutheal.harness.report.templates import environment
from cutheal.harness.sweep.output import phrases, review_phrases
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import WHY_NOT_TRIED

_ASSETS = Path(__file__).parent / "page"


def render_html(review: Review) -> str:
    """Return a page with the findings, the requests around each fault, and every call site."""
    shared = environment()
    assert shared.loader is not None
    loader = ChoiceLoader([FileSystemLoader(_ASSETS), shared.loader])
    templates = shared.overlay(loader=loader, undefined=StrictUndefined, lstrip_blocks=True)
    listings = [
        *phrases.listings(review.harmless_caveats),
        *phrases.accounted_writes(review.result),
        review_phrases.stale_listing(review),
        review_phrases.unchecked_listing(review),
    ]
    return templates.get_template("sweep.html").render(
        review=review,
        result=review.result,
        phrases=phrases,
        review_phrases=review_phrases,
        gaps=phrases.listings(review.new_gaps),
        listings=[listing for listing in listings if listing.items],
        findings_by_site={
            finding.site.key: finding
            for finding in reversed(review.result.findings + review.result.noted_findings)
        },
        why_not_tried=WHY_NOT_TRIED,
    )
