"""The rules that match reports and notifications with the labels of a recording."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from benchmarks.accuracy.recordings import Fault, Recording

SLACK_S = 20
"""A report may start this long before its fault."""
LATE_S = 60
"""A report may start or end this late, so one long report cannot match every fault."""
SUMMARY_CHARACTERS = 400
"""The reason must be in the part of a summary that a reader sees first."""
COUNT_TOLERANCE_RATIO = 0.05
"""A count of failures may differ from the client's by this share, or by one request."""
COUNT_DEVIATIONS = 2
"""An estimate from sampled traces may differ by this many standard deviations."""


@dataclass(frozen=True)
class Report:
    id: str
    start_s: float
    end_s: float
    cause: str
    """The cause that ranks first, or an empty string."""
    summary: str
    failed_requests: int | None = None
    """The count of its incident at the end of the recording, if that still exists."""
    reasons: tuple[str, ...] = ()
    """The claims of its reasons, without their evidence."""
    is_estimated: bool = False
    """Whether its count is marked as an estimate."""


@dataclass(frozen=True)
class Notification:
    """A message other than a resolution. Its report has no duration yet."""

    event: str | None
    """`opened`, `worsened` or `revised` for an incident, and None for any other subject."""
    sent_s: float
    report: Report


@dataclass
class Match:
    """A fault, and the report that has its time."""

    fault: Fault
    report: Report | None
    notifications: list[Notification] = field(default_factory=list)
    sample_ratio: float = 1

    @property
    def has_place(self) -> bool:
        return self.report is not None and _names_cause(self.report, self.fault)

    @property
    def has_reason(self) -> bool:
        if self.report is None or self.fault.reason is None or not self.has_place:
            return False
        return bool(self.fault.reason.search(self.report.summary[:SUMMARY_CHARACTERS]))

    @property
    def are_reasons_comparable(self) -> bool:
        is_labelled = bool(self.fault.reason or self.fault.true_reasons)
        return self.report is not None and is_labelled

    @property
    def false_reasons(self) -> list[str]:
        """The reasons of its report, and of the updates of that, which no label allows."""
        if self.report is None or not self.are_reasons_comparable:
            return []
        updates = [
            e.report for e in self.notifications if e.report.id == self.report.id
        ]
        stated = [text for each in (self.report, *updates) for text in each.reasons]
        allowed = list(filter(None, (self.fault.reason, *self.fault.true_reasons)))
        return [
            text
            for text in dict.fromkeys(stated)
            if not any(pattern.search(text) for pattern in allowed)
        ]

    @property
    def has_count(self) -> bool:
        expected = self.fault.failed_requests
        actual = self.report.failed_requests if self.report else None
        if expected is None or actual is None:
            return False
        # The number of kept failures is binomial, and the estimate divides it by the ratio.
        deviation = math.sqrt(expected * (1 - self.sample_ratio) / self.sample_ratio)
        tolerance = max(
            1, COUNT_TOLERANCE_RATIO * expected, COUNT_DEVIATIONS * deviation
        )
        return abs(actual - expected) <= tolerance and not self.lacks_mark

    @property
    def lacks_mark(self) -> bool:
        """Whether a count from sampled traces is presented as exact."""
        is_exact = self.report is not None and not self.report.is_estimated
        return is_exact and self.sample_ratio < 1

    @property
    def is_count_comparable(self) -> bool:
        return self.report is not None and self.fault.failed_requests is not None

    @property
    def delay_s(self) -> float | None:
        """The time from the start of the fault to the notification of its report."""
        for notification in self.notifications:
            if notification.report == self.report:
                return notification.sent_s - self.fault.start_s
        return None


@dataclass
class Score:
    matches: list[Match]
    extra_reports: list[Report]
    """The reports that match no fault or repeat one."""
    false_notifications: list[Notification] = field(default_factory=list)
    other_notifications: list[Notification] = field(default_factory=list)
    """Mostly new error groups. They have no start time that a label could match."""


def score_reports(recording: Recording, reports: Sequence[Report]) -> Score:
    """Give each fault its best remaining report, in the order of the labels."""
    matches, remaining = [], list(reports)
    for fault in recording.faults:
        report = _best_report(remaining, fault)
        if report is not None:
            remaining.remove(report)
        matches.append(Match(fault, report, sample_ratio=recording.sample_ratio))
    extra = [report for report in remaining if not _is_excused(report, recording)]
    return Score(matches, extra)


def score_notifications(
    recording: Recording, notifications: Sequence[Notification]
) -> Score:
    """Score the openings of incidents as reports, and attribute every notification."""
    openings = [each.report for each in notifications if each.event == "opened"]
    score = score_reports(recording, openings)
    for notification in notifications:
        if notification.event is None:
            score.other_notifications.append(notification)
        elif match := _responsible_match(score.matches, notification.report):
            match.notifications.append(notification)
        elif not _is_excused(notification.report, recording):
            score.false_notifications.append(notification)
    return score


def _best_report(reports: Sequence[Report], fault: Fault) -> Report | None:
    timely = [
        report
        for report in reports
        if _starts_during(report, fault)
        and report.start_s <= fault.start_s + LATE_S
        and report.end_s <= fault.end_s + LATE_S
    ]
    return max(
        timely,
        key=lambda report: (_names_cause(report, fault), report.end_s - report.start_s),
        default=None,
    )


def _responsible_match(matches: Sequence[Match], report: Report) -> Match | None:
    """Return the match of the fault during which an incident started."""

    def rank(match: Match) -> tuple[bool, bool, float]:
        is_same_incident = match.report is not None and match.report.id == report.id
        return is_same_incident, _names_cause(report, match.fault), match.fault.start_s

    concurrent = [match for match in matches if _starts_during(report, match.fault)]
    return max(concurrent, key=rank, default=None)


def _starts_during(report: Report, fault: Fault) -> bool:
    return fault.earliest_s - SLACK_S <= report.start_s <= fault.end_s


def _names_cause(report: Report, fault: Fault) -> bool:
    return bool(report.cause and fault.cause.search(report.cause))


def _is_excused(report: Report, recording: Recording) -> bool:
    return any(
        event.start_s - SLACK_S <= report.start_s
        and report.end_s <= event.end_s + SLACK_S
        for event in recording.benign
        if event.is_accidental
    )
