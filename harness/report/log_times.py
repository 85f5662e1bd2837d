"""Parses the timestamps in the logs of common servers and logging libraries.

A timestamp without a time zone is in the zone of the run. One without a date or a year gets the one that is
closest to the run.
"""

import math
import re
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from functools import lru_cache
from typing import NamedTuple

from cutheal.execution.clock import REAL_PACE, Pace

_NS_PER_S = 1_000_000_000
TOLERANCE_NS = 5 * _NS_PER_S
"""A timestamp further outside the run than this refers to something else, such as a build date."""

_SEARCH_LENGTH = 120
"""How many characters at the start of a line are searched for a timestamp."""

_MAX_DATE_LENGTH = len("Mon Dec 21 2026 ")
_EPOCH_SECONDS_DIGITS = 10
_MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]

_TIME_OF_DAY = re.compile(
    r"(?<!\d)(\d\d):(\d\d):(\d\d)(?:[.,](\d{1,9}))?(?: ?((?:GMT|UTC)?[+-]\d\d:?\d\d|Z|UTC|GMT)(?!\w))?"
)
_EPOCH = re.compile(r'"(?:ts|time|timestamp)":\s*(\d{10}(?:\.\d+)?|\d{13})(?!\d)')
"""Seconds or milliseconds since 1970, as zap and pino write them."""

_DATE_FORMATS = (
    re.compile(r"(?P<year>\d{4})[-/](?P<month>\d\d)[-/](?P<day>\d\d)[T ]$"),  # ISO 8601, Go
    re.compile(r"(?<!\d)(?P<month>\d\d)/(?P<day>\d\d)/(?P<year>\d{4}),? $"),  # US
    re.compile(r"(?<!\d)(?P<day>\d\d?)[ /](?P<month>[A-Z][a-z]{2})[ /](?P<year>\d{4})[ :]$"),  # nginx, Redis
    re.compile(r"(?P<month>[A-Z][a-z]{2}) +(?P<day>\d\d?) (?P<year>\d{4}) $"),  # JavaScript
    re.compile(r"(?P<month>[A-Z][a-z]{2}) +(?P<day>\d\d?) $"),  # syslog
    re.compile(r"(?<!\w)[IWEF](?P<month>\d\d)(?P<day>\d\d) $"),  # glog
)
"""Each matches the text immediately before the time of day."""


class _LoggedDate(NamedTuple):
    year: int | None
    month: int
    day: int


class LogTimes:
    """Converts the timestamps in the logs of one run to CLOCK_MONOTONIC.

    Example:
        times = LogTimes(wall_ns() - monotonic_ns(), utc_offset_s=3600)
        times.monotonic_ns("2026-12-21 04:19:07.260 started")

    Args:
        clock_ns: The time of day minus CLOCK_MONOTONIC.
        utc_offset_s: The offset of the run's time zone. None means this machine's zone.
        since_ns: The CLOCK_MONOTONIC time at which the run began, or 0 if it is unknown.
        until_ns: The time at which the run ended, or 0 if it is unknown.
        pace: The time dilation of the nodes.
    """

    def __init__(
        self,
        clock_ns: int,
        utc_offset_s: int | None,
        since_ns: int = 0,
        until_ns: int = 0,
        pace: Pace = REAL_PACE,
    ) -> None:
        self._pace = pace
        self._clock_ns = clock_ns
        self._since_ns = since_ns - TOLERANCE_NS if since_ns else 0
        self._until_ns = until_ns + TOLERANCE_NS if until_ns else math.inf
        self._zone = None if utc_offset_s is None else timezone(timedelta(seconds=utc_offset_s))
        end_s = (clock_ns + pace.on_nodes(until_ns)) / _NS_PER_S
        self._end_of_run = datetime.fromtimestamp(end_s, self._zone).astimezone(self._zone)

    def monotonic_ns(self, line: str) -> int | None:
        """Return the CLOCK_MONOTONIC time of a line, or None if it has no timestamp within the run."""
        epoch_ns = self._parse_epoch_ns(line)
        if epoch_ns is None:
            return None
        time_ns = self._pace.real(epoch_ns - self._clock_ns)
        return time_ns if self._since_ns <= time_ns <= self._until_ns else None

    def is_whole_second(self, time_ns: int) -> bool:
        """Return whether a time came from a timestamp without a fraction, which is rounded down."""
        return round(self._pace.on_nodes(time_ns) + self._clock_ns, -3) % _NS_PER_S == 0

    def _parse_epoch_ns(self, line: str) -> int | None:
        if line.startswith("{") and (epoch := _EPOCH.search(line)):
            digits, _, fraction = epoch[1].partition(".")
            unit_ns = _NS_PER_S if len(digits) == _EPOCH_SECONDS_DIGITS else _NS_PER_S // 1000
            return int(digits) * unit_ns + _fraction_ns(fraction)
        match = _TIME_OF_DAY.search(line, 0, _SEARCH_LENGTH)
        if match is None:
            return None
        prefix = line[: match.start()]
        logged_date = _parse_date(prefix[-_MAX_DATE_LENGTH:])
        if logged_date is None and prefix.strip("[( "):
            return None  # A time within a sentence, as in "the next backup is at 03:00:00".
        hour, minute, second, fraction, zone = match.groups()
        try:
            time_of_day = time(int(hour), int(minute), int(second))
            epoch_s = self._closest_to_run(
                logged_date, time_of_day, _parse_zone(zone) if zone else self._zone
            )
        except ValueError:  # An impossible date or time, such as June 31.
            return None
        return epoch_s * _NS_PER_S + _fraction_ns(fraction)

    def _closest_to_run(self, logged_date: _LoggedDate | None, time_of_day: time, zone: tzinfo | None) -> int:
        """Return the seconds since 1970. A missing date or year is the one closest to the run."""
        reference = self._end_of_run.astimezone(zone)
        if logged_date is None:
            days = [reference.date() + timedelta(days=offset) for offset in (0, -1, 1)]
        else:
            years = (
                [logged_date.year] if logged_date.year else [reference.year + offset for offset in (0, -1, 1)]
            )
            days = [date(year, logged_date.month, logged_date.day) for year in years]
        candidates = [int(datetime.combine(day, time_of_day, zone).timestamp()) for day in days]
        return min(candidates, key=lambda epoch_s: abs(epoch_s - reference.timestamp()))


@lru_cache(1024)
def _parse_date(prefix: str) -> _LoggedDate | None:
    match = next(filter(None, (pattern.search(prefix) for pattern in _DATE_FORMATS)), None)
    if match is None:
        return None
    year, month = match.groupdict().get("year"), match["month"]
    if month.isalpha() and month not in _MONTHS:
        return None
    month_number = _MONTHS.index(month) + 1 if month.isalpha() else int(month)
    return _LoggedDate(int(year) if year else None, month_number, int(match["day"]))


@lru_cache(64)
def _parse_zone(text: str) -> tzinfo | None:
    """Parse "+01:00", "GMT+0100", "UTC" or "Z". Raise ValueError if the offset is impossible."""
    return datetime.strptime(text.lstrip("GMTUCZ") or "Z", "%z").tzinfo


def _fraction_ns(digits: str | None) -> int:
    return int((digits or "0").ljust(9, "0")[:9])
