"""Annotations beside the code, and the job summary, for GitHub Actions."""

from html import escape
from pathlib import Path

from cutheal.harness.sweep.output import phrases, review_phrases
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import CallSite, Frame
from cutheal.outcomes.verdicts import INCONCLUSIVE, Rating
from cutheal.output.excerpt import printable
from cutheal.output.masking import masked
from cutheal.output.workflow_commands import MAX_SUMMARY_BYTES, annotation

OTHERS_MAX = 10


def annotations(review: Review) -> list[str]:
    """Return an error for each cause, because GitHub shows only ten for a step, and then the rest."""
    root = Path(review.result.root)
    commands = []
    for group in review.new_groups:
        findings = review.new_in(group)
        message = "\n".join(map(_shown, phrases.describe_group(group, findings, OTHERS_MAX)))
        title = _shown(phrases.title(findings[0]))
        commands.append(
            annotation("error", title, message, root, _location(findings[0].site, findings[0].cause))
        )
    for advice in review.result.advice:
        message = _shown(advice.message)
        commands.append(annotation("notice", "advice", message, root, _location(advice.site)))
    for listing in phrases.listings(review.new_gaps):
        message = "\n".join(map(_shown, phrases.gap_lines(listing, OTHERS_MAX)))
        level = "error" if review.rating is Rating.GAP else "warning"
        commands.append(annotation(level, _shown(INCONCLUSIVE + listing.heading), message, root, None))
    if (stale := review_phrases.stale_listing(review)).items:
        message = "\n".join(map(_shown, phrases.shortened(stale.items, OTHERS_MAX)))
        level = "error" if review.failing_entries else "warning"
        commands.append(annotation(level, stale.heading, message, root, None))
    return commands


def job_summary(review: Review) -> str:
    """Return the verdict and the new findings as HTML, within GitHub's size limit."""
    summary = f"<h2>cutheal sweep: {escape(review_phrases.verdict(review))}</h2>\n\n"
    if reminder := review_phrases.reminder(review):
        summary += f"<p>{escape(reminder)}</p>\n\n"
    for shown, group in enumerate(review.new_groups):
        findings = review.new_in(group)
        title = _shown(phrases.title(findings[0]))
        details = "\n".join(map(_shown, phrases.describe_group(group, findings, OTHERS_MAX)))
        section = f"<h3>{escape(title)}</h3>\n\n<pre>{escape(details)}</pre>\n\n"
        if len((summary + section).encode()) > MAX_SUMMARY_BYTES:
            return f"{summary}<p>and {len(review.new_groups) - shown} more causes</p>\n"
        summary += section
    return summary


def _location(site: CallSite, cause: Frame | None = None) -> tuple[str, int] | None:
    frames = (cause, *site.frames) if cause and site.endpoint else site.frames
    return next(((frame.path, frame.line) for frame in frames if frame.in_project), None)


def _shown(text: str) -> str:
    return printable(masked(text))
